# Scales the Deployment order-worker on the consumer lag of the queue orders.new.
# Prometheus must select the queue in its scrapes: see docs/guides/integrate/prometheus.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: order-worker
spec:
  scaleTargetRef:
    name: order-worker
  minReplicaCount: 1
  maxReplicaCount: 20
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Lag keeps rising for a while after consumers are added, so add them gradually.
        scaleUp:
          policies:
            - {type: Pods, value: 2, periodSeconds: 60}
        scaleDown:
          stabilizationWindowSeconds: 300
          policies:
            - {type: Pods, value: 1, periodSeconds: 60}
  triggers:
    - type: prometheus
      # The default, AverageValue, would divide the lag by the number of pods.
      metricType: Value
      metadata:
        serverAddress: http://prometheus-operated.monitoring.svc:9090
        # Each web pod exports the same series, and KEDA requires a single result.
        query: max(warren_queue_time_lag_seconds{broker="orders", vhost="/", queue="orders.new"})
        # The target lag in seconds.
        threshold: "30"
        # An unknown lag is an error, not zero, so the Deployment doesn't scale down during an outage.
        ignoreNullValues: "false"
