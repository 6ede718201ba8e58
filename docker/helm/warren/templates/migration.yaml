{{- if and (include "warren.scaledOut" .) (not .Values.maintenance) }}
{{- $pod := dict "root" . "component" "migrate" "resources" .Values.migration.resources "annotations" .Values.migration.podAnnotations }}
# Runs before any pod is replaced, so a wrong image, setting or key leaves Warren running.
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
    {{- include "warren.pod" (set $pod "args" (list "prepare" "--wait" "120" "--skip-migration")) | nindent 4 }}
---
{{- $template := include "warren.pod" (set $pod "args" (list "prepare" "--wait" "600")) }}
# Migrates once the old pods have stopped. It can't be a hook, because the new pods aren't ready until it has finished.
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job runs once, and its template can't change. */}}
  name: {{ include "warren.fullname" . }}-{{ print .Release.Revision $template | sha256sum | trunc 7 }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" . | nindent 4 }}
spec:
  template:
    {{- $template | nindent 4 }}
{{- end }}
