{{- $name := include "annulus.name" . -}}
# With two of three replicas gone, keys are not served.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  labels: {{- include "annulus.nodeLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "annulus.nodeLabels" . | nindent 6 }}
