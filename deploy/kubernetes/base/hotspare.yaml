# Written by deploy/kubernetes/generate from the chart; do not edit.
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hotspare
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  replicas: 3
  serviceName: hotspare-peers
  # One after the other would never start: the first is not ready without a leader, which needs the second.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/instance: hotspare
      app.kubernetes.io/name: hotspare
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: hotspare
        app.kubernetes.io/name: hotspare
        app.kubernetes.io/part-of: hotspare
        app.kubernetes.io/version: 0.7.0
    spec:
      # SIGTERM hands over, lingers and exits; there is no preStop.
      terminationGracePeriodSeconds: 45
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/instance: hotspare
              app.kubernetes.io/name: hotspare
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/instance: hotspare
              app.kubernetes.io/name: hotspare
      containers:
        - name: hotspare
          image: "hotspare:0.7.0"
          imagePullPolicy: IfNotPresent
          args: ["node", "--config", "/etc/hotspare/config/hotspare.toml"]
          env:
            - name: HOTSPARE_NODE__SLOT
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: HOTSPARE_PEERS__ADVERTISE
              value: $(HOTSPARE_NODE__SLOT).hotspare-peers:7400
            # Copied from the node by Kubernetes 1.35 and newer; empty where it is not, then config.node.zones counts.
            - name: HOTSPARE_NODE__ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: HOTSPARE_MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # For the commands of `kubectl exec`.
            - name: HOTSPARE_CONFIG
              value: /etc/hotspare/config/hotspare.toml
          ports:
            - name: peers
              containerPort: 7400
            - name: http
              containerPort: 7401
            - name: metrics
              containerPort: 7402
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
          startupProbe:
            failureThreshold: 30
            httpGet:
              path: /startupz
              port: metrics
            periodSeconds: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /var/lib/hotspare
            - name: config
              mountPath: /etc/hotspare/config
              readOnly: true
            - name: peers
              mountPath: /etc/hotspare/peers
              readOnly: true
            - name: tokens
              mountPath: /etc/hotspare/auth
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: hotspare-config
            defaultMode: 0440
        - name: peers
          secret:
            secretName: hotspare-peers
            optional: true
            defaultMode: 0440
        - name: tokens
          secret:
            secretName: hotspare-tokens
            optional: true
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
# Names of the pods, for each other: also before they are ready, for readiness needs a leader.
apiVersion: v1
kind: Service
metadata:
  name: hotspare-peers
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
  ports:
    - name: peers
      port: 7400
      targetPort: peers
    # The Jobs address single pods. A service mesh routes only declared ports, and takes the name for the protocol.
    - name: http
      port: 7401
      targetPort: http
---
# HTTP for clients: any ready pod answers for the whole cluster.
apiVersion: v1
kind: Service
metadata:
  name: hotspare
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
  ports:
    - name: http
      port: 7401
      targetPort: http
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hotspare
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/instance: hotspare
      app.kubernetes.io/name: hotspare
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: hotspare
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: hotspare
    app.kubernetes.io/name: hotspare
    app.kubernetes.io/part-of: hotspare
    app.kubernetes.io/version: 0.7.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: hotspare
      app.kubernetes.io/name: hotspare
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: hotspare
              app.kubernetes.io/name: hotspare
      ports:
        - protocol: TCP
          port: 7400
    - from:
        - podSelector: {}
        # helm test
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: hotspare
              app.kubernetes.io/name: hotspare-test
      ports:
        - protocol: TCP
          port: 7401
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - protocol: TCP
          port: 7402
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: hotspare
              app.kubernetes.io/name: hotspare
      ports:
        - protocol: TCP
          port: 7400
    - ports:
        - protocol: TCP
          port: 9092
    # Names.
    - ports:
        - protocol: UDP
          port: 53
        - protocol: TCP
          port: 53
