{{- if and (include "warren.scaledOut" .) (not .Values.maintenance) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "warren.fullname" . }}-migrate
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" . | nindent 4 }}
  annotations:
    {{- /* The completed Job is kept because its log has the generated password. */}}
    {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation" }}
    {{- merge (dict) .Values.migration.annotations $hook | toYaml | nindent 4 }}
spec:
  backoffLimit: 1
  template:
    {{- include "warren.pod" (dict "root" . "component" "migrate" "args" (list "prepare" "--wait" "120") "resources" .Values.migration.resources "annotations" .Values.migration.podAnnotations) | nindent 4 }}
{{- end }}
