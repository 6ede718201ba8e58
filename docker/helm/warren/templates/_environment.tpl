{{/*
Returns JSON with the environment variables (`env`), the variables that come from Secrets (`secretEnv`), and the Secret
keys to mount (`files`, by path).
Arguments: `root`, and `prepares`, which is true for a pod that registers brokers and creates the administrator.
Other pods don't get those credentials.
*/}}
{{- define "warren.environment" -}}
{{- $values := .root.Values -}}
{{- $service := include "warren.fullname" .root -}}
{{- $namespace := .root.Release.Namespace -}}

{{/* A subdirectory, because the volume's root belongs to root and is open to the group. */}}
{{- $env := dict "WARREN_PORT" "8000" "WARREN_DATA_DIR" "/data/warren" -}}
{{- $hosts := list $service (printf "%s.%s" $service $namespace) (printf "%s.%s.svc" $service $namespace) (printf "%s.%s.svc.cluster.local" $service $namespace) -}}
{{- $origins := list -}}
{{- if $values.url -}}
  {{- $url := urlParse $values.url -}}
  {{- $hosts = prepend $hosts (include "warren.host" .root) -}}
  {{- $origins = list (printf "%s://%s" $url.scheme (lower $url.host)) -}}
  {{- if eq $url.scheme "https" }}{{ $_ := set $env "WARREN_HTTPS" "1" }}{{ end -}}
  {{- with include "warren.basePath" .root }}{{ $_ := set $env "WARREN_BASE_PATH" . }}{{ end -}}
{{- end -}}
{{- if $values.ingress.enabled }}{{ $_ := set $env "WARREN_PROXIES" "1" }}{{ end -}}
{{- with $values.redis.url }}{{ $_ := set $env "WARREN_REDIS_URL" . }}{{ end -}}
{{- range $name, $value := $values.settings -}}
  {{/* toJson keeps large numbers out of scientific notation. */}}
  {{- $_ := set $env $name (ternary $value (toJson $value) (kindIs "string" $value)) -}}
{{- end -}}
{{- $_ := set $env "WARREN_ALLOWED_HOSTS" (append $hosts (get $env "WARREN_ALLOWED_HOSTS") | compact | join " ") -}}
{{- with append $origins (get $env "WARREN_TRUSTED_ORIGINS") | compact -}}
  {{- $_ := set $env "WARREN_TRUSTED_ORIGINS" (join " " .) -}}
{{- end -}}

{{- $secrets := deepCopy $values.secretSettings -}}
{{- $known := dict "WARREN_SECRET_KEYS" $values.secretKeys "WARREN_DATABASE_URL" $values.database "WARREN_REDIS_URL" $values.redis -}}
{{- if .prepares }}{{ $_ := set $known "WARREN_ADMIN_PASSWORD" $values.adminPassword }}{{ end -}}
{{- range $name, $source := $known -}}
  {{- with $source.existingSecret }}{{ $_ := set $secrets $name (dict "name" . "key" $source.key) }}{{ end -}}
{{- end -}}
{{- $files := dict -}}
{{- $secretEnv := dict -}}
{{- range $name, $source := $secrets -}}
  {{- $path := printf "/etc/warren/secrets/%s/%s" $source.name $source.key -}}
  {{- if hasPrefix "WARREN_" $name -}}
    {{- $_ := set $files $path $source -}}
    {{- $_ := set (unset $env $name) (printf "%s_FILE" (trimSuffix "_FILE" $name)) $path -}}
  {{- else if regexMatch "(FILE|_BUNDLE)$|^PGSSL(ROOTCERT|CERT|KEY|CRL)$" $name -}}
    {{- $_ := set $files $path $source -}}
    {{- $_ := set $env $name $path -}}
  {{- else -}}
    {{- $_ := set $secretEnv $name $source -}}
  {{- end -}}
{{- end -}}

{{- if and .prepares $values.brokers -}}
  {{- $brokers := list -}}
  {{- range $values.brokers -}}
    {{- $broker := merge (dict "name" .name "management_url" .url) (.settings | default dict) -}}
    {{- $sources := deepCopy (.secretSettings | default dict) -}}
    {{- with .existingSecret -}}
      {{- $secret := . -}}
      {{- range list "username" "password" -}}
        {{- if not (or (hasKey $sources .) (hasKey $broker .)) }}{{ $_ := set $sources . (dict "name" $secret "key" .) }}{{ end -}}
      {{- end -}}
    {{- end -}}
    {{- range $field, $source := $sources -}}
      {{- $path := printf "/etc/warren/secrets/%s/%s" $source.name $source.key -}}
      {{- $_ := set $files $path $source -}}
      {{- $_ := set $broker (printf "%s_file" $field) $path -}}
    {{- end -}}
    {{- $brokers = append $brokers $broker -}}
  {{- end -}}
  {{- $_ := set $env "WARREN_BROKER_CONFIG" (toJson $brokers) -}}
{{- end -}}

{{- dict "env" $env "secretEnv" $secretEnv "files" $files | toJson -}}
{{- end -}}
