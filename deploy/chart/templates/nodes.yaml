{{- $name := include "annulus.name" . }}
{{- $tls := (.Values.tls).secret }}
{{- $port := include "annulus.clientPort" . }}
{{- $affinity := .Values.affinity | default dict }}
{{- $layout := include "annulus.layout" . }}
{{- $annotations := dict "annulus/layout" $layout "annulus/chart" .Chart.Name }}
{{- $domain := printf "%s-nodes.%s.svc" $name .Release.Namespace }}
{{- /* Only the first three nodes are seeds, so that a cluster grows without a restart of the nodes that it has. */}}
{{- $seeds := list }}
{{- range until (int (min .Values.nodes 3)) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s:7500" $name . $domain) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  {{- include "annulus.metadata" (list . "annulus.nodeLabels" dict $annotations) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.nodes }}
  # The first nodes wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "annulus.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      {{- include "annulus.metadata" (list . "annulus.nodeLabels" .Values.podLabels .Values.podAnnotations)
          | nindent 6 }}
    spec:
      {{- include "annulus.pod" . | nindent 6 }}
      # A stopping node waits up to 60 s for a recovery that depends on it, and then saves its last changes.
      terminationGracePeriodSeconds: 120
      affinity:
        {{- range $kind, $rules := omit $affinity "podAntiAffinity" }}
        {{ $kind }}: {{ toJson $rules }}
        {{- end }}
        {{- $selector := dict "matchLabels" (include "annulus.nodeLabels" . | fromYaml) }}
        {{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
        {{- $when := "requiredDuringSchedulingIgnoredDuringExecution" }}
        {{- if .Values.shareMachines }}
          {{- $when = "preferredDuringSchedulingIgnoredDuringExecution" }}
          {{- $rule = dict "weight" 100 "podAffinityTerm" $rule }}
        {{- end }}
        {{- $apart := $affinity.podAntiAffinity | default dict | deepCopy }}
        podAntiAffinity: {{ set $apart $when (prepend (get $apart $when | default list) $rule) | toJson }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if .Values.zones }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          # A zone does not count if no node may run on its machines.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "annulus.nodeLabels" . | nindent 14 }}
      containers:
        - name: annulus
          {{- include "annulus.container" . | nindent 10 }}
          args:
            - node
            {{- /* As an argument, a misspelt option stops the node. */}}
            {{- range $option, $value := .Values.options }}
            - {{ include "annulus.argument" (list $option $value) | quote }}
            {{- end }}
          ports:
            - {name: clients, containerPort: {{ $port }}}
            - {name: peers, containerPort: 7500}
            - {name: http, containerPort: 7480}
            {{- if .Values.sentinel }}
            - {name: sentinel, containerPort: 26379}
            {{- end }}
          env:
            - name: ANNULUS_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- if .Values.zones }}
            # Kubernetes copies this label from the machine when it schedules the pod.
            - name: ANNULUS_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- with $layout }}
            - {name: ANNULUS_LAYOUT, value: {{ . }}}
            {{- end }}
            - {name: ANNULUS_DURABILITY, value: {{ include "annulus.durability" . }}}
            # The root of a volume belongs to root, so the node can only keep a directory below it private.
            - {name: ANNULUS_DATA_DIR, value: /var/lib/annulus/node}
            # The addresses with [::] fit IPv4, IPv6 and both together.
            {{- if $tls }}
            # Only `kubectl exec` and `kubectl port-forward` reach the port without TLS.
            - {name: ANNULUS_LISTEN, value: "127.0.0.1:7400"}
            - {name: ANNULUS_TLS_LISTEN, value: "[::]:{{ $port }}"}
            - {name: ANNULUS_TLS_CERT, value: /etc/annulus-tls/tls.crt}
            - {name: ANNULUS_TLS_KEY, value: /etc/annulus-tls/tls.key}
            - {name: ANNULUS_TLS_CA, value: /etc/annulus-tls/ca.crt}
            # An issuer may sign for others too, so a certificate does not take the place of the password.
            - {name: ANNULUS_TLS_AUTH_CLIENTS, value: "no"}
            {{- else }}
            - {name: ANNULUS_LISTEN, value: "[::]:{{ $port }}"}
            - {name: ANNULUS_CLUSTER_SECRET_FILE, value: /etc/annulus/cluster-secret}
            {{- end }}
            - {name: ANNULUS_ADVERTISE, value: "$(ANNULUS_ID).{{ $domain }}:{{ $port }}"}
            - {name: ANNULUS_PEER_LISTEN, value: "[::]:7500"}
            - {name: ANNULUS_PEER_ADVERTISE, value: "[$(POD_IP)]:7500"}
            - {name: ANNULUS_JOIN, value: {{ join "," $seeds | quote }}}
            - {name: ANNULUS_BOOTSTRAP_EXPECT, value: "{{ len $seeds }}"}
            - {name: ANNULUS_HTTP_LISTEN, value: "[::]:7480"}
            - {name: ANNULUS_HTTP_TOKEN_FILE, value: /etc/annulus/http-token}
            {{- if .Values.consoleToken }}
            - {name: ANNULUS_CONSOLE_TOKEN_FILE, value: /etc/annulus/console-token}
            {{- end }}
            - {name: ANNULUS_PASSWORD_FILE, value: /etc/annulus/password}
            {{- if .Values.sentinel }}
            - {name: ANNULUS_SENTINEL_LISTEN, value: "[::]:26379"}
            - {name: ANNULUS_SENTINEL_PASSWORD_FILE, value: /etc/annulus/password}
            {{- if $tls }}
            - {name: ANNULUS_SENTINEL_TLS, value: "true"}
            {{- end }}
            {{- end }}
          resources:
            requests: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
            limits: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
          # Loading saved values may take long, and a restart would only begin again.
          startupProbe:
            httpGet: {path: /startupz, port: http}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 3
          volumeMounts:
            - {name: data, mountPath: /var/lib/annulus}
            {{- include "annulus.volumeMounts" . | nindent 12 }}
      volumes:
        - name: secrets
          secret: {secretName: {{ quote .Values.secret }}, defaultMode: 0440}
        {{- with $tls }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- include "annulus.volumes" . | nindent 8 }}
  # Kubernetes lets no upgrade change these, so they get none of the user's labels and annotations.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.volume.size }}}}
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
