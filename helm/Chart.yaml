apiVersion: v2
name: dunlin
description: Clustered MQTT broker
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.30.0-0"
keywords: [mqtt, broker, iot]
