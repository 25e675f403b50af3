# Topics and a user for hotspare, in a Kafka from Strimzi 0.49 or newer (before: version v1beta2). Replace my-cluster with your Kafka,
# readings with your input topic, and plant with your config.cluster.name. The values that fit are deploy/helm/values/strimzi.yaml.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: hotspare
  labels: {strimzi.io/cluster: my-cluster}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: readings}
        operations: [Read, DescribeConfigs]
      # Add Create to these three if config.topics.create is true and the topics below are not here.
      - resource: {type: topic, name: plant-changelog}
        operations: [Read, Write, Alter, DescribeConfigs]
      - resource: {type: topic, name: plant-windows}
        operations: [Read, Write, Alter, DescribeConfigs]
      - resource: {type: topic, name: plant-dead-letters}
        operations: [Read, Write, Alter, DescribeConfigs]
      # With [[alarm]] rules, add the same for plant-alarms, and a topic like plant-windows.
      # With [devices], add the same for plant-devices, and a compacted topic with one partition.
      - resource: {type: transactionalId, name: plant-, patternType: prefix}
        operations: [Write]
      - resource: {type: group, name: plant}
        operations: [Read]
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: readings
  labels: {strimzi.io/cluster: my-cluster}
spec:
  partitions: 12
  replicas: 3
---
# The state. As many partitions as the input topic.
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: plant-changelog
  labels: {strimzi.io/cluster: my-cluster}
spec:
  partitions: 12
  replicas: 3
  config:
    cleanup.policy: compact
    message.timestamp.type: LogAppendTime
    min.insync.replicas: 2
    unclean.leader.election.enable: false
    segment.bytes: 67108864
    segment.ms: 600000
    min.cleanable.dirty.ratio: 0.1
    max.compaction.lag.ms: 3600000
    delete.retention.ms: 86400000
---
# The windows.
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: plant-windows
  labels: {strimzi.io/cluster: my-cluster}
spec:
  partitions: 12
  replicas: 3
  config:
    cleanup.policy: delete
    message.timestamp.type: LogAppendTime
    min.insync.replicas: 2
    unclean.leader.election.enable: false
---
# Readings that were rejected or late.
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: plant-dead-letters
  labels: {strimzi.io/cluster: my-cluster}
spec:
  partitions: 12
  replicas: 3
  config:
    cleanup.policy: delete
    message.timestamp.type: LogAppendTime
    min.insync.replicas: 2
    unclean.leader.election.enable: false
