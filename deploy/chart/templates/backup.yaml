{{- $name := include "annulus.name" . }}
{{- $tls := (.Values.tls).secret }}
{{- $needsCertificate := has (get .Values.options "tls-auth-clients" | toString) (list "yes" "true") }}
{{- if .Values.backup.schedule -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  {{- include "annulus.metadata" (list . "annulus.backupLabels" dict (dict "helm.sh/resource-policy" "keep"))
      | nindent 2 }}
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
  {{- include "annulus.metadata" (list . "annulus.backupLabels" dict dict) | nindent 2 }}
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
          {{- include "annulus.metadata" (list . "annulus.backupLabels" .Values.podLabels .Values.podAnnotations)
              | nindent 10 }}
        spec:
          {{- include "annulus.pod" . | nindent 10 }}
          {{- with (.Values.affinity).nodeAffinity }}
          affinity: {nodeAffinity: {{ toJson . }}}
          {{- end }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "annulus.container" . | nindent 14 }}
              args:
                - backup
                - /backups
                - --keep={{ int .Values.backup.keep }}
                - --target={{ $name }}.{{ .Release.Namespace }}.svc:{{ include "annulus.clientPort" . }}
                - --password-file=/etc/annulus/password
                {{- if $tls }}
                - --tls-ca=/etc/annulus-tls/ca.crt
                - --tls-name={{ $name }}-0
                {{- if $needsCertificate }}
                - --tls-cert=/etc/annulus-tls/tls.crt
                - --tls-key=/etc/annulus-tls/tls.key
                {{- end }}
                {{- end }}
              # The limits are those of a node, which has room for the largest value.
              resources:
                requests: {cpu: 100m, memory: 64Mi}
                limits: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- include "annulus.volumeMounts" . | nindent 16 }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ $name }}-backup}
            - name: secrets
              secret:
                secretName: {{ quote .Values.secret }}
                defaultMode: 0440
                items: [{key: password, path: password}]
            {{- with $tls }}
            - name: tls
              secret:
                secretName: {{ quote . }}
                defaultMode: 0440
                {{- if not $needsCertificate }}
                items: [{key: ca.crt, path: ca.crt}]
                {{- end }}
            {{- end }}
            {{- include "annulus.volumes" . | nindent 12 }}
{{- end }}
