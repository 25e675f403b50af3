# As a dependency of your chart, this one can have the condition hotspare.enabled, and an alias. Give each alias its own
# config.cluster.name.

# `helm install` and `helm upgrade` make certificates and tokens, unless you name your own in secrets. `helm template` makes none, and fails
# until you have chosen. Set this if Helm installs the release, and `helm diff` or helmfile only previews it. Never set it for Argo CD.
installedByHelm: false

# Nodes. May be changed without restarting any. `helm upgrade` refuses a lower number that would remove the quorum.
replicas: 3

image:
  # The registry that you pushed the image to, such as registry.example/team. Empty: repository is the full name.
  registry: ""
  repository: hotspare
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:HEX. Pins the image, whatever the tag is.
  digest: ""
  pullPolicy: IfNotPresent
  # The same as imagePullSecrets. Both lists count.
  pullSecrets: []

# Such as [{name: registry}].
imagePullSecrets: []

# The Service for HTTP clients. networkPolicy.clients must allow the clients too.
service:
  type: ClusterIP
  port: 7401
  labels: {}
  annotations: {}
  # Also: nodePort, clusterIP, loadBalancerIP, loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy, sessionAffinity,
  # ipFamilyPolicy, ipFamilies.

# The status page and the HTTP API from outside, through the Service.
ingress:
  enabled: false
  host: ""
  className: ""
  # Secret with the certificate for the host. Empty: HTTP.
  tlsSecret: ""
  labels: {}
  annotations: {}
  # Where the ingress controller runs: NetworkPolicy peers. Default: any namespace.
  controller:
    - namespaceSelector: {}

# Names of the objects. Choose them before the first installation: other names are other nodes, with empty volumes.
# In the place of "hotspare" in RELEASE-hotspare.
nameOverride: ""
# In the place of the whole name, at most 40 characters.
fullnameOverride: ""

# For all objects, the labels also for the pods.
commonLabels: {}
commonAnnotations: {}

# hotspare.toml by its sections. Names, types and meanings are in values.schema.json; what depends on the pod (addresses,
# slot, folders, first voters, tokens_file) is set by the chart. A pod's zone is that of its label, which Kubernetes copies from
# the node from 1.35 on; before, name zones here: node.zones: {hotspare-0: a, hotspare-1: b, hotspare-2: c}.
config:
  cluster:
    name: hotspare
    voters: 3
  kafka:
    properties:
      bootstrap.servers: kafka:9092
  input:
    # topics or topic_pattern replaces it (docs/guide/several-topics.md).
    topic: readings
    # Recommended, but no default, so that an upgrade adds no limit (docs/operate/sizing.md):
    # limits: {max_series: 100000, max_entries: 1000000}
  # A list defines several windows, and replaces both defaults. Sessions and calendar windows ignore the default size.
  window:
    size: 1h
    grace: 5m
  # auth.read: reads need a token, unless it is open.
  # peers.plaintext: without it, `helm install` makes certificates for TLS between the nodes. true: plaintext, which only the NetworkPolicy
  # below protects. false: a release in plaintext changes to TLS, in two upgrades. Beside secrets.peers it has no effect.

# TLS between the nodes.
peerTls:
  # cert-manager makes a CA for this release, and issues and renews the certificate.
  certManager: false
  # Nodes with a certificate also accept nodes without. Only for the first step of a switch to TLS: whoever reaches port 7400 can join.
  acceptPlaintext: false
  # Port 7400 bypasses the sidecars of Istio and Linkerd. Stop all pods before you change this.
  bypassMesh: false

# A Job runs `hotspare config check` on the new hotspare.toml, before `helm install` or `helm upgrade` changes anything.
configCheck:
  enabled: true

# A Job runs `hotspare config apply` after each upgrade and rollback, which fail if the cluster refuses the settings. Changes of
# config.input, window, output, alarm and devices then restart no pod. With `enabled: false`, you apply such changes yourself.
# Until you write one or the other, `helm upgrade` refuses them.
configApply: {}

# A Job runs `hotspare devices apply` after each install and upgrade, with the token in secrets.operator or else secrets.admin.
# Needs config.devices.
devicesApply:
  enabled: false
  # Your ConfigMap, and its key with the CSV file. A ConfigMap holds at most 1 MiB.
  configMap: ""
  key: devices.csv
  # The number of rows that the file lacks, to remove them. Set it back to 0 afterwards.
  remove: 0

# Avro and Protobuf schemas that config.input names, as {FILE: TEXT}. The files lie beside hotspare.toml.
schemaFiles: {}

secrets:
  # Secret with the key "tokens": lines `name role token`. Empty: Helm makes one token for each role, in the Secrets
  # RELEASE-auth-reader, -operator and -admin, and the next three values are ignored.
  tokens: ""
  # Secret with one token of the role read, for `helm test`, `kubectl exec` and the PodMonitor. Empty name: the first two take the key
  # reader.token of the Secret in tokens.
  reader:
    name: ""
    key: token
  # Secret with one token of the role operate, for drillJob and devicesApply.
  operator:
    name: ""
    key: token
  # Secret with one token of the role admin, for configApply. Empty name: the Secret in tokens.
  admin:
    name: ""
    key: admin.token
  # Secret whose keys are files in /etc/hotspare/kafka, for `{file: /etc/hotspare/kafka/KEY}` in config.kafka. Empty: none.
  kafka: ""
  # Secret whose keys are files in /etc/hotspare/registry, for config.schema_registry. Empty: none.
  registry: ""
  # Secret whose keys are files in /etc/hotspare/delivery, for config.delivery. Empty: none.
  delivery: ""
  # Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it, for TLS between the nodes. The certificate has the DNS name
  # POD.RELEASE-peers of each pod (no wildcard), for servers and for clients. Empty: see config.peers.plaintext.
  peers: ""
  # Secret with tls.crt, tls.key and ca.crt: port 7401 speaks HTTPS. The certificate has the DNS names of the Service
  # (RELEASE) and localhost, and for drillJob POD.RELEASE-peers of each pod. Empty: HTTP.
  http: ""

# Longest time between SIGTERM and SIGKILL: above config.node.shutdown_timeout + shutdown_linger (25s + 5s).
terminationGracePeriodSeconds: 45

# requests and limits have the form of Kubernetes; cpu and memory are the default requests. The memory limit defaults to the request.
# Avoid a CPU limit: throttling looks like missed heartbeats.
resources:
  cpu: 500m
  memory: 1Gi
  requests: {}
  limits: {}

persistence:
  size: 10Gi
  # Empty: the cluster's default.
  storageClass: ""
  # ReadWriteOncePod where the CSI driver can: then no second pod ever opens the volume.
  accessMode: ReadWriteOnce

# Fields of the probes that replace the chart's, such as {failureThreshold: 90}.
startupProbe: {}
readinessProbe: {}
livenessProbe: {}

podDisruptionBudget:
  enabled: true
  # AlwaysAllow lets a drain evict unready pods at any time. That can cost the quorum: a voter is also unready while it restores a standby.
  unhealthyPodEvictionPolicy: IfHealthyBudget

# For the zone: DoNotSchedule where there are as many zones as voters.
spread:
  host: DoNotSchedule
  zone: ScheduleAnyway
  # Honor: machines with taints, such as the control plane's, do not count. Ignore: a pod rather waits for a drained machine than shares one.
  nodeTaintsPolicy: Honor
  # Set it to config.cluster.voters if you have that many machines. A drained pod then waits for a machine of its own.
  # With 0, the chart also installs on fewer machines, but a drain can leave two voters on one.
  minDomains: 0

networkPolicy:
  enabled: true
  # Who may use the HTTP interface: NetworkPolicy peers. Default: all pods of this namespace.
  clients:
    - podSelector: {}
  # Who may read metrics.
  monitoring:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  # Where Kafka is: NetworkPolicy peers (empty: anywhere), and the brokers' ports. The ports of bootstrap.servers and of a token server
  # are always open.
  kafka:
    ports: [9092]
    to: []
  # Where the collector of config.traces.endpoint is: NetworkPolicy peers (empty: anywhere). Its port is that of the address.
  traces: []
  # The same for config.schema_registry.url.
  registry: []
  # The same for the URLs in config.delivery.
  delivery: []
  # The port of the URL in config.delivery.webhook.url_file, which the chart cannot read.
  webhookPort: 443
  # Ports of the pods that answer DNS. OpenShift: 5353.
  dnsPorts: [53]
  # Further egress rules of the nodes and the Jobs, in the form of Kubernetes. A sidecar may need them.
  extraEgress: []

# Metrics, alerts and recording rules for the Prometheus operator. Both need its custom resources.
podMonitor:
  enabled: false
  labels: {}
# The rules are for all clusters that a Prometheus knows: enable them in one release.
prometheusRule:
  enabled: false
  # The page that alerts link to: /runbooks of a node as a browser reaches it, or your copy of docs/operate/runbooks.md.
  # Empty: localhost:7401/runbooks, for `kubectl port-forward`.
  runbookUrl: ""
  labels: {}
  annotations: {}

# Dashboards in a ConfigMap, for the sidecar of Grafana's chart. One release is enough for them too.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}
  # Empty: that of the release.
  namespace: ""

# A CronJob that runs `hotspare drill run`: it fails nodes on purpose, measures the outage and compares the outputs. Needs
# config.drill.enabled. Beside secrets.tokens, it also needs secrets.operator.
drillJob:
  enabled: false
  # As cron has it. Choose a time at which people are there.
  schedule: "0 10 1 * *"
  # A name such as Europe/Berlin. Empty: that of the cluster, mostly UTC.
  timeZone: ""
  # One after the other, each so often: `hotspare drill run --help` has them all. Kubernetes waits longer after each death of a pod's
  # container, so that a drill with more than about ten deaths may end early.
  scenarios: [kill]
  repeat: 3
  # The drill ends after so long, the time in which its pod waits for a machine included.
  activeDeadlineSeconds: 3600
  # Name of a PersistentVolumeClaim: each drill writes its report into a folder there. Empty: the result is in the log and the metrics.
  reportClaim: ""
  # The memory holds the states of up to four partitions.
  resources:
    cpu: 500m
    memory: 1Gi

# A CronJob that runs `hotspare state export`. Each export is a folder NAME/TIME on the claim.
backupJob:
  enabled: false
  # Export more often than retention.ms of the input topic.
  schedule: "0 3 * * *"
  # A name such as Europe/Berlin. Empty: that of the cluster, mostly UTC.
  timeZone: ""
  # Name of your PersistentVolumeClaim, with space for keep + 1 exports.
  claim: ""
  # How many exports stay.
  keep: 7
  # The Job fails after so long, its three attempts included.
  activeDeadlineSeconds: 3600
  # With podMonitor or prometheusRule: the alert HotspareBackupMissing. It needs kube-state-metrics.
  alert: true
  # Any image with sh, chmod, date, mkdir, mv and rm. It renames and deletes the folders.
  shellImage: busybox:1.37.0
  # The memory holds the state of one partition.
  resources:
    cpu: 500m
    memory: 1Gi

# A Job runs `hotspare state import` before the first nodes of the release start. It has the resources and the deadline of backupJob.
restoreJob:
  enabled: false
  # The backup is FOLDER/TIME on the claim. Empty: backupJob.claim, the name of this release's objects, and the newest usable backup.
  claim: ""
  folder: ""
  time: ""
  # When the backed-up cluster was lost, such as 2026-03-01T14:00:00Z. Leave it empty if that cluster still runs.
  lostAt: ""
  # Such as [--group=mirror].
  extraArgs: []

# For a second site: the release has no nodes, but a CronJob that rehearses the import of restoreJob. The upgrade that switches this off
# imports the backup, and then starts the nodes. See docs/operate/losing-a-site.md.
rehearsalJob:
  enabled: false
  schedule: "0 6 * * *"
  # A name such as Europe/Berlin. Empty: that of the cluster, mostly UTC.
  timeZone: ""
  # The rehearsal fails beyond these. Empty: no limit.
  limits:
    backupAge: 25h
    mirrorLag: 15m
    records: ""
    restoreTime: ""
    replayTime: ""
  # The Job fails after so long.
  activeDeadlineSeconds: 1800
  # With podMonitor or prometheusRule: the alert HotspareRehearsalFailing. It needs kube-state-metrics.
  alert: true
  # Name of a PersistentVolumeClaim: each rehearsal writes its report into a folder there. Empty: the result is in the log.
  reportClaim: ""

# The pods never get a token of the account.
serviceAccount:
  create: false
  # Empty: the name of the release if create is true, else the account "default".
  name: ""
  annotations: {}

# Empty values are left out. OpenShift chooses the three ids itself and refuses others: deploy/helm/values/openshift.yaml.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# In the form of Kubernetes. HOTSPARE_SECTION__KEY stands above that key of config.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Further containers in the pods of the nodes. Without a securityContext of their own they get containerSecurityContext.
extraContainers: []
# The same for init containers. With `restartPolicy: Always` one is a native sidecar, and also runs in the pods of the Jobs that use Kafka.
extraInitContainers: []

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# For the pods of all Jobs and of `helm test`.
jobPodLabels: {}
jobPodAnnotations: {}
