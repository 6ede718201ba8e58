"""What all endpoints of the REST API share: schemas, parameters and error responses."""

from ninja import Schema
from ninja.params.models import ParamModel

# Build an endpoint's validators when it is first called. Together they take 10 MB, and few are ever used.
for _base in (Schema, ParamModel):
    _base.model_config["defer_build"] = True
