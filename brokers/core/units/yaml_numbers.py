"""Keeps YAML's own conversions from hiding an ambiguous number from the parsers."""

import re

import yaml


class QuantityLoader(yaml.SafeLoader):
    """A loader that leaves `10.000` and `1:30` as text, and refuses `010`. YAML reads them as 10, 90 and 8."""

    def flatten_mapping(self, node: yaml.MappingNode) -> None:
        """Explain `{above: 10,000}`, in which the comma ends the value and `000` becomes a key."""
        for key, value in node.value if node.flow_style else ():
            if isinstance(key.value, str) and key.value[:1].isdigit() and value.value == "" and not value.style:
                problem = "Inside braces, a comma ends a value. Put quotes around a number with commas"
                raise yaml.MarkedYAMLError(problem=problem, problem_mark=key.start_mark)
        super().flatten_mapping(node)


def _construct_number(loader: QuantityLoader, node: yaml.ScalarNode) -> object:
    text = str(loader.construct_scalar(node))
    if ":" in text or re.fullmatch(r"[+-]?[0-9]+\.[0-9]{3}", text):
        return text
    if node.tag.endswith("float"):
        return loader.construct_yaml_float(node)
    number = loader.construct_yaml_int(node)
    if re.fullmatch(r"[+-]?0[0-7_]+", text) and number != (decimal := int(text.replace("_", ""))):
        problem = f"{text} is ambiguous, because YAML reads it as octal. Write {decimal} or {number}, or quote a name"
        raise yaml.MarkedYAMLError(problem=problem, problem_mark=node.start_mark)
    return number


QuantityLoader.add_constructor("tag:yaml.org,2002:int", _construct_number)
QuantityLoader.add_constructor("tag:yaml.org,2002:float", _construct_number)
# A JSON export writes a large number as 1e+30, which YAML 1.1 reads as text.
QuantityLoader.add_implicit_resolver("tag:yaml.org,2002:float", re.compile(r"-?[1-9]e\+[0-9]+\Z"), "-123456789")
