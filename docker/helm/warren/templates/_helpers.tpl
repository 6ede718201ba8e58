{{/* Leaves 8 characters for the longest suffix, "-migrate". */}}
{{- define "warren.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-warren" .Release.Name) (contains "warren" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 55 | trimSuffix "-" -}}
{{- end -}}

{{- define "warren.selector" -}}
app.kubernetes.io/name: warren
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "warren.labels" -}}
{{ include "warren.selector" . }}
app.kubernetes.io/version: {{ .Values.image.tag | default .Chart.AppVersion | trunc 63 | trimAll "-_." | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Only the migration hook has the broker list, and Argo CD doesn't sync if nothing but a hook has changed. */}}
{{- define "warren.deploymentAnnotations" -}}
{{- merge (dict "checksum/brokers" (toJson .Values.brokers | sha256sum)) (.Values.deploymentAnnotations | default dict) | toYaml -}}
{{- end -}}

{{/* Existing releases, and values that describe a locally loaded image, may rely on the name `warren`. */}}
{{- define "warren.image" -}}
{{- $image := .Values.image -}}
{{- $image.repository | default "warren" -}}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end -}}
{{- end -}}

{{- define "warren.imageWarning" -}}
{{- if not .Values.image.repository -}}
WARNING: image.repository is not set. Pods start only on nodes that already have the image {{ include "warren.image" . }}.
{{- end -}}
{{- end -}}

{{/* Not empty if each process has its own Deployment. */}}
{{- define "warren.scaledOut" -}}
{{- if and .Values.database.existingSecret (or .Values.redis.url .Values.redis.existingSecret) }}true{{ end -}}
{{- end -}}

{{- define "warren.host" -}}
{{- regexReplaceAll ":[0-9]+$" (urlParse .Values.url).host "" | lower -}}
{{- end -}}

{{- define "warren.basePath" -}}
{{- (urlParse .Values.url).path | trimSuffix "/" -}}
{{- end -}}

{{/* Rules that involve several values. values.schema.json checks the rest. */}}
{{- define "warren.validate" -}}
{{- if and (include "warren.scaledOut" .) (not .Values.secretKeys.existingSecret) -}}
{{- fail "Set secretKeys.existingSecret. With PostgreSQL and Redis, all pods must share one encryption key. If Warren already has data, use its key from /data/warren/secret-keys. Otherwise, `warren make_key` prints a new key." -}}
{{- end -}}
{{- if regexMatch "[:@][^/]*$" .Values.image.repository -}}
{{- fail "Remove the tag or digest from image.repository, and set image.tag or image.digest instead." -}}
{{- end -}}
{{- if and .Values.redis.url .Values.redis.existingSecret -}}
{{- fail "Set either redis.url or redis.existingSecret, not both." -}}
{{- end -}}
{{- if and .Values.ingress.enabled (not .Values.url) -}}
{{- fail "Set url, such as https://warren.example.org. The Ingress uses its host and path." -}}
{{- end -}}
{{- if and .Values.ingress.enabled (regexMatch "^[0-9.]+$" (include "warren.host" .)) -}}
{{- fail "Use a host name in url, or disable the Ingress. An Ingress can't route by IP address." -}}
{{- end -}}
{{- if and .Values.ingress.enabled .Values.ingress.tlsSecret (not (hasPrefix "https:" .Values.url)) -}}
{{- fail "url must start with https:// when ingress.tlsSecret is set." -}}
{{- end -}}
{{- if and .Values.metrics.serviceMonitor.enabled (not .Values.metrics.serviceMonitor.existingSecret) -}}
{{- fail "Set metrics.serviceMonitor.existingSecret to a Secret with an API token. /metrics requires a token." -}}
{{- end -}}
{{- range $name, $_ := merge (dict) .Values.settings .Values.secretSettings -}}
{{- $value := get (dict "WARREN_DATABASE_URL" "database" "WARREN_REDIS_URL" "redis" "WARREN_SECRET_KEYS" "secretKeys" "WARREN_ADMIN_PASSWORD" "adminPassword" "WARREN_BROKER_CONFIG" "brokers" "WARREN_BASE_PATH" "url" "WARREN_PORT" "service.port" "WARREN_DATA_DIR" "persistence") (trimSuffix "_FILE" $name) -}}
{{- if $value }}{{ fail (printf "The chart sets %s. Use the value `%s` instead." $name $value) }}{{ end -}}
{{- if and (hasKey $.Values.settings $name) (hasKey $.Values.secretSettings $name) -}}
{{- fail (printf "%s is in both settings and secretSettings. Remove one." $name) -}}
{{- end -}}
{{- end -}}
{{- range $name, $_ := .Values.commonLabels -}}
{{- if regexMatch "^(app.kubernetes.io/(name|instance|component|version|managed-by)|helm.sh/chart)$" $name -}}
{{- fail (printf "The chart sets the label %s. Remove it from commonLabels." $name) -}}
{{- end -}}
{{- end -}}
{{- range $name, $_ := .Values.podLabels -}}
{{- if regexMatch "^app.kubernetes.io/(name|instance|component)$" $name -}}
{{- fail (printf "The chart selects pods by the label %s. Remove it from podLabels." $name) -}}
{{- end -}}
{{- end -}}
{{- $names := list -}}
{{- range .Values.brokers -}}
{{- if has .name $names }}{{ fail (printf "Two brokers are named %q. Names must be unique." .name) }}{{ end -}}
{{- $names = append $names .name -}}
{{- end -}}
{{- end -}}
