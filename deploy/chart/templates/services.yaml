{{- $name := include "annulus.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" dict (.Values.service).annotations) | nindent 2 }}
spec:
  type: {{ (.Values.service).type | default "ClusterIP" }}
  selector: {{- include "annulus.nodeLabels" . | nindent 4 }}
  ports:
    - {name: clients, port: {{ include "annulus.clientPort" . }}}
    {{- if .Values.sentinel }}
    - {name: sentinel, port: 26379}
    {{- end }}
---
# Gives each node a name, also while it is not ready: nodes find each other by these.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" dict dict) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "annulus.nodeLabels" . | nindent 4 }}
  ports:
    - {name: clients, port: {{ include "annulus.clientPort" . }}}
    - {name: peers, port: 7500}
    - {name: http, port: 7480}
    {{- if .Values.sentinel }}
    - {name: sentinel, port: 26379}
    {{- end }}
