{{/* Returns the letter pairs in a setting's name, as a JSON list. */}}
{{- define "warren.letterPairs" -}}
{{- $name := . | trimPrefix "WARREN_" | trimSuffix "_FILE" | replace "_" "" | printf "^%s$" -}}
{{- concat (regexFindAll ".." $name -1) (regexFindAll ".." (trimPrefix "^" $name) -1) | uniq | toJson -}}
{{- end -}}

{{/* Returns JSON that maps each unknown name in `settings` and `secretSettings` to a similar setting, or to "". */}}
{{- define "warren.unknownSettings" -}}
{{- $known := .Files.Get "files/settings.yaml" | fromYamlArray -}}
{{- $unknown := dict -}}
{{- range $name := keys .Values.settings .Values.secretSettings -}}
  {{- if and (hasPrefix "WARREN_" $name) (not (has $name $known)) (not (has (trimSuffix "_FILE" $name) $known)) -}}
    {{- $_ := set $unknown $name "" -}}
    {{- $pairs := include "warren.letterPairs" $name | fromJsonArray -}}
    {{- $best := 44 -}}
    {{- range $candidate := $known -}}
      {{/* The percentage of letter pairs that both names have. */}}
      {{- $both := include "warren.letterPairs" $candidate | fromJsonArray | concat $pairs -}}
      {{- $score := div (mul 200 (sub (len $both) (len (uniq $both)))) (len $both) -}}
      {{- if gt $score $best }}{{ $best = $score }}{{ $_ := set $unknown $name $candidate }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $unknown -}}
{{- end -}}
