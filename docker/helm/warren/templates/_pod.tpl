{{/*
A pod template. Arguments: `root`, `component`, `args`, `resources`, and optionally `annotations`.
The component `all` is the single pod, which runs every process. During maintenance, it runs none.
*/}}
{{- define "warren.pod" -}}
{{- $values := .root.Values -}}
{{- $idle := and (eq .component "all") $values.maintenance -}}
{{- $prepares := and (has .component (list "all" "migrate")) (not $idle) -}}
{{- $environment := include "warren.environment" (dict "root" .root "prepares" $prepares) | fromJson -}}
{{- $secrets := dict -}}
{{- range $environment.files -}}
{{- $_ := set $secrets .name (append (get $secrets .name | default list) .key) -}}
{{- end -}}
metadata:
  labels:
    {{- merge (dict "app.kubernetes.io/component" .component) ($values.podLabels | default dict) (include "warren.labels" .root | fromYaml) | toYaml | nindent 4 }}
  {{- with merge (dict) (.annotations | default dict) $values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Kubernetes would otherwise add WARREN_* variables for each Service whose name starts with "warren".
  enableServiceLinks: false
  automountServiceAccountToken: false
  {{- if eq .component "migrate" }}
  restartPolicy: Never
  {{- end }}
  {{- range $field := list "serviceAccountName" "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
  {{- with get $values $field }}
  {{- dict $field . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if not $prepares }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "warren.selector" .root | nindent 10 }}
          app.kubernetes.io/component: {{ .component }}
  {{- end }}
  securityContext:
    {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- if $idle }}
  # As process 1, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  {{- end }}
  {{- with $values.initContainers }}
  initContainers:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: warren
      {{- /* `helm template` doesn't print the notes. */}}
      {{- with include "warren.imageWarning" .root }}
      # {{ . }}
      {{- end }}
      image: {{ include "warren.image" .root | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      {{- if $idle }}
      command: [sleep, infinity]
      {{- else }}
      args: {{ toJson .args }}
      {{- end }}
      {{- /* This policy copies the end of the log to the pod's status, so the log must have no generated password. */}}
      {{- if or (not $prepares) $values.adminPassword.existingSecret }}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- end }}
      env:
        {{- range $name, $value := $environment.env }}
        - name: {{ $name }}
          {{- /* Kubernetes expands $(NAME), and turns $$ into $. */}}
          value: {{ replace "$" "$$" $value | quote }}
        {{- end }}
        {{- range $name, $source := $environment.secretEnv }}
        - name: {{ quote $name }}
          valueFrom: {secretKeyRef: {{ toJson $source }}}
        {{- end }}
        {{- with $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if and (has .component (list "all" "web")) (not $idle) }}
      ports:
        - name: http
          containerPort: 8000
      # Warren listens only after the database is migrated, so allow 30 minutes.
      startupProbe:
        httpGet: {path: /healthz, port: 8000}
        periodSeconds: 5
        timeoutSeconds: 5
        failureThreshold: 360
      livenessProbe:
        httpGet: {path: /healthz, port: 8000}
        periodSeconds: 15
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: 8000}
        periodSeconds: 10
        timeoutSeconds: 8
      {{- else if has .component (list "worker" "jobs" "beat") }}
      # Passes while the process is waiting for the database or Redis, and while it is busy.
      livenessProbe:
        exec:
          command: [python, -m, dashboard.install.probe, live, {{ .component }}]
        periodSeconds: 30
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        exec:
          command: [python, -m, dashboard.install.probe, ready, {{ .component }}]
        periodSeconds: 10
        timeoutSeconds: 8
      {{- end }}
      {{- if eq .component "web" }}
      # Keep serving until the ingress controller has removed this pod.
      lifecycle:
        preStop:
          exec: {command: [sleep, "5"]}
      {{- end }}
      securityContext:
        {{- toYaml $values.securityContext | nindent 8 }}
      resources:
        {{- toYaml .resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
        {{- range $name, $_ := $secrets }}
        - name: secret-{{ sha256sum $name | trunc 10 }}
          mountPath: /etc/warren/secrets/{{ $name }}
          readOnly: true
        {{- end }}
        {{- with $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- /* A sidecar would keep the Job from completing. */}}
    {{- if and $values.sidecars (ne .component "migrate") }}
    {{- toYaml $values.sidecars | nindent 4 }}
    {{- end }}
  volumes:
    - name: data
      {{- if not (include "warren.scaledOut" .root) }}
      persistentVolumeClaim:
        claimName: {{ $values.persistence.existingClaim | default (include "warren.fullname" .root) | quote }}
      {{- else }}
      emptyDir: {}
      {{- end }}
    - name: tmp
      emptyDir: {}
    {{- range $name, $keys := $secrets }}
    - name: secret-{{ sha256sum $name | trunc 10 }}
      secret:
        secretName: {{ quote $name }}
        items:
          {{- range $keys }}
          - {key: {{ quote . }}, path: {{ quote . }}}
          {{- end }}
    {{- end }}
    {{- with $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
