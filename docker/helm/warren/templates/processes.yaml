{{- if include "warren.scaledOut" . }}
{{- range $name, $process := .Values.processes }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "warren.fullname" $ }}-{{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" $ | nindent 4 }}
  annotations:
    {{- include "warren.deploymentAnnotations" $ | nindent 4 }}
spec:
  replicas: {{ if $.Values.maintenance }}0{{ else }}{{ $process.replicas }}{{ end }}
  strategy:
    {{- $live := lookup "apps/v1" "Deployment" $.Release.Namespace (printf "%s-%s" (include "warren.fullname" $) $name) }}
    {{- if and $live (eq (first $live.spec.template.spec.containers).image (include "warren.image" $)) }}
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
    {{- else }}
    # The image may be another version, whose pods wait until all old ones have stopped and the database is migrated.
    rollingUpdate: {maxUnavailable: "100%", maxSurge: 0}
    {{- end }}
  minReadySeconds: 15
  selector:
    matchLabels:
      {{- include "warren.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $name }}
  template:
    {{- include "warren.pod" (dict "root" $ "component" $name "args" (list "run" $name) "resources" $process.resources) | nindent 4 }}
{{- if gt (int $process.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "warren.fullname" $ }}-{{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" $.Capabilities.KubeVersion.Version }}
  # Otherwise a Redis outage, which makes the workers unready, would block node drains.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      {{- include "warren.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $name }}
{{- end }}
{{- end }}
{{- end }}
