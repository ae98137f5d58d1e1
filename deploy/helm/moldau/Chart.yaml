apiVersion: v2
name: moldau
description: A Kafka-compatible streaming platform
type: application
version: 0.2.0
# A node takes its ID from the pod index label.
kubeVersion: ">=1.28.0-0"
