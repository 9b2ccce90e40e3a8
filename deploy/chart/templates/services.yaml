{{- $name := include "annulus.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: {{- include "annulus.nodeLabels" . | nindent 4 }}
spec:
  selector: {{- include "annulus.nodeLabels" . | nindent 4 }}
  ports:
    - {name: clients, port: 7400}
    {{- if .Values.sentinel }}
    - {name: sentinel, port: 26379}
    {{- end }}
---
# Gives each node a name, also while it is not ready: nodes find each other by these.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "annulus.nodeLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "annulus.nodeLabels" . | nindent 4 }}
  ports:
    - {name: clients, port: 7400}
    - {name: peers, port: 7500}
    - {name: http, port: 7480}
    {{- if .Values.sentinel }}
    - {name: sentinel, port: 26379}
    {{- end }}
