{{- $name := include "annulus.name" . -}}
# With two of three nodes gone, keys are not served.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" dict dict) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "annulus.nodeLabels" . | nindent 6 }}
