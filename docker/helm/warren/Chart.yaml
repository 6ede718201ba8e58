apiVersion: v2
name: warren
description: A web console for RabbitMQ
type: application
version: 1.3.0
appVersion: 1.3.0
kubeVersion: ">=1.25.0-0"
keywords: [rabbitmq, monitoring, dead-letters]
