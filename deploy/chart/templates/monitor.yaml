{{- $name := include "annulus.name" . }}
{{- if (.Values.serviceMonitor).enabled }}
{{- $secret := .Values.secret }}
{{- /* A node leaves out the line break of its token. Prometheus does not, and can send no header with one. */}}
{{- $token := dig "data" "http-token" "" (lookup "v1" "Secret" .Release.Namespace $secret) | b64dec }}
{{- if ne $token (trim $token) }}
{{- $secret = printf "%s-http-token" $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $secret }}
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" dict dict) | nindent 2 }}
data:
  http-token: {{ trim $token | b64enc | quote }}
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" .Values.serviceMonitor.labels dict) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "annulus.nodeLabels" . | nindent 6 }}
  endpoints:
    # Only the Service that names each node has this port, so a node is scraped once, also while it is not ready.
    - port: http
      {{- with .Values.serviceMonitor.interval }}
      interval: {{ quote . }}
      {{- end }}
      authorization:
        credentials: {name: {{ quote $secret }}, key: http-token}
      relabelings:
        # The alert rules expect a job for each cluster, whose name begins with `annulus`.
        - {action: replace, targetLabel: job, replacement: "annulus/{{ .Release.Namespace }}/{{ $name }}"}
        # A pod keeps its name through a restart, but not its address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
