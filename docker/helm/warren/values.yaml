# See docs/guides/deploy/kubernetes.md. All Secrets must exist in the release's namespace; the chart doesn't create any.

image:
  # Build docker/Dockerfile and push the image to your registry. If empty, the nodes must have an image named warren.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The URL that users open, such as https://tools.example.org/warren. Sets the allowed host, the base path, secure
# cookies and the links in notifications. Not required for `kubectl port-forward`.
url: ""

# Routes the host and path of `url` to Warren.
ingress:
  enabled: false
  className: ""
  annotations: {}
  # The Secret with the certificate. Leave empty if the controller or a load balancer has its own.
  tlsSecret: ""

service:
  type: ClusterIP
  port: 80
  annotations: {}

# Brokers to register. The keys under `settings` and `secretSettings` are the fields of POST /api/v1/brokers.
brokers: []
#  - name: orders
#    url: http://orders.rabbitmq.svc:15672
#    # A Secret with the keys `username` and `password`, such as the one that the cluster operator creates.
#    existingSecret: orders-default-user
#    settings:
#      production: true
#    secretSettings:
#      ca_pem: {name: orders-ca, key: ca.crt}

# The initial password of `admin`. Without a Secret, Warren generates a password and logs it once.
adminPassword:
  existingSecret: ""
  key: password

# The keys that encrypt stored credentials; `warren make_key` prints one. Without a Secret, Warren generates a key on
# the volume. Required to scale out. If you add a Secret later, fill it from /data/warren/secret-keys: a new key can't
# decrypt the stored credentials.
secretKeys:
  existingSecret: ""
  key: secret-keys

# With both a database and Redis, each process gets its own Deployment and no volume is used.
database:
  # A Secret with a URL such as postgres://user:password@host/name. The default key matches CloudNativePG's Secret.
  existingSecret: ""
  key: uri
redis:
  # A URL without a password, such as redis://redis:6379/0. If the URL has a password, use a Secret instead.
  url: ""
  existingSecret: ""
  key: url

# Any other setting from docs/reference/settings.md, such as WARREN_LOG_FORMAT: json.
settings: {}
# Settings from Secrets, mounted as files, such as WARREN_OIDC_CLIENT_SECRET: {name: oidc, key: client-secret}.
# A setting that expects a path, such as WARREN_REDIS_CA_FILE, gets the path of the mounted key.
# Other variables work too: REQUESTS_CA_BUNDLE gets a path, and HTTPS_PROXY gets the value.
secretSettings: {}

# Stops Warren and starts one idle pod with its data and settings, in which you can run `warren restore`.
maintenance: false

# The single pod.
resources:
  requests: {cpu: 250m, memory: 768Mi}
  limits: {memory: 2Gi}
persistence:
  existingClaim: ""
  # Defaults to the cluster's default class. SQLite requires block storage, not NFS.
  storageClass: ""
  size: 10Gi

# The Deployments when scaled out.
processes:
  web:
    replicas: 2
    resources:
      requests: {cpu: 100m, memory: 256Mi}
      limits: {memory: 1Gi}
  worker:
    replicas: 2
    resources:
      requests: {cpu: 100m, memory: 256Mi}
      limits: {memory: 1Gi}
  jobs:
    replicas: 2
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
  beat:
    replicas: 2
    resources:
      requests: {cpu: 10m, memory: 128Mi}
      limits: {memory: 256Mi}

# When scaled out, these Jobs check the settings, register brokers and migrate the database.
migration:
  # Only for the hook, which runs first.
  annotations: {}
  # Add an annotation here to disable sidecar injection if your service mesh keeps Jobs from completing.
  podAnnotations: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

metrics:
  serviceMonitor:
    enabled: false
    # A Secret with the API token of a viewer of all brokers.
    existingSecret: ""
    key: token
    # Queues to export in every scrape, in addition to the worst queues. Wildcards are allowed: ["orders.*"].
    queues: []
    # Limits the selection to matching vhosts and brokers.
    vhosts: []
    brokers: []
    interval: 30s
    labels: {}
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  grafanaDashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

# These defaults meet the restricted Pod Security Standard. On OpenShift, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each restart makes the key file readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# An existing service account. Warren doesn't use the Kubernetes API, so no token is mounted.
serviceAccountName: ""
priorityClassName: ""
# Labels for every resource and pod.
commonLabels: {}
deploymentAnnotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# For every pod. If the migration Job needs a sidecar, such as a database proxy, add it here with restartPolicy: Always.
initContainers: []
# For every pod except the migration Job's.
sidecars: []
fullnameOverride: ""
