{{- $name := include "annulus.name" . }}
{{- if .Values.backup.schedule -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels: {{- include "annulus.backupLabels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ .Values.backup.size }}}}
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "annulus.backupLabels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # With exit code 5 the backup is written, but far smaller than an older one. Another try would not change that.
      podFailurePolicy:
        rules:
          - {action: FailJob, onExitCodes: {operator: In, values: [5]}}
      template:
        metadata:
          labels: {{- include "annulus.backupLabels" . | nindent 12 }}
        spec:
          {{- include "annulus.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "annulus.container" . | nindent 14 }}
              args:
                - backup
                - /backups
                - --keep={{ int .Values.backup.keep }}
                - --target={{ $name }}.{{ .Release.Namespace }}.svc:7400
                - --password-file=/etc/annulus/password
              # The limits are those of a node, which has room for the largest value.
              resources:
                requests: {cpu: 100m, memory: 64Mi}
                limits: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secrets, mountPath: /etc/annulus, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ $name }}-backup}
            - name: secrets
              secret:
                secretName: {{ quote .Values.secret }}
                defaultMode: 0440
                items: [{key: password, path: password}]
{{- end }}
