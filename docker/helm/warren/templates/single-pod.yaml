{{- include "warren.validate" . }}
{{- $scaledOut := include "warren.scaledOut" . }}
{{- if or (not $scaledOut) .Values.maintenance }}
{{- if not (or $scaledOut .Values.persistence.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "warren.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" . | nindent 4 }}
  annotations:
    # The volume holds the database and the encryption key, so `helm uninstall` keeps it.
    helm.sh/resource-policy: keep
    # Argo CD would otherwise prune the claim when the chart stops rendering it, such as after scaling out.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.persistence.size }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "warren.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "warren.labels" . | nindent 4 }}
  annotations:
    {{- include "warren.deploymentAnnotations" . | nindent 4 }}
spec:
  replicas: 1
  # Only one pod can use the volume at a time.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "warren.selector" . | nindent 6 }}
      app.kubernetes.io/component: all
  template:
    {{- include "warren.pod" (dict "root" . "component" "all" "args" (list "up") "resources" .Values.resources) | nindent 4 }}
{{- end }}
