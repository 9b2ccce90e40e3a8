{{/*
The name of the StatefulSet and of the Service for clients, with which all other names begin. No upgrade may change it.

A dependency leaves the name of the release to its application. Charts up to 0.6.5 took that name, so a StatefulSet
that has it keeps it, unless its annotation says that it belongs to another alias of this chart.
*/}}
{{- define "annulus.name" -}}
{{- if not (hasKey . "annulusName") }}
  {{- $name := .Values.fullnameOverride | default .Release.Name }}
  {{- if and (not .Values.fullnameOverride) (contains "/charts/" .Template.BasePath) }}
    {{- $found := dig "metadata" "annotations" dict (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
    {{- if not (and (hasKey $found "annulus/layout") (eq (dig "annulus/chart" .Chart.Name $found) .Chart.Name)) }}
      {{- $name = printf "%s-%s" $name (.Chart.Name | lower | replace "_" "-") }}
    {{- end }}
  {{- end }}
  {{- /* The templates share this context, so the cluster is asked only once. */}}
  {{- $_ := set . "annulusName" $name }}
{{- end }}
{{- .annulusName }}
{{- end }}

{{/* The labels of the nodes. No upgrade may change them, and the pods of the backup job must not match them. */}}
{{- define "annulus.nodeLabels" -}}
app.kubernetes.io/name: annulus
app.kubernetes.io/instance: {{ include "annulus.name" . | quote }}
app.kubernetes.io/component: node
{{- end }}

{{- define "annulus.backupLabels" -}}
app.kubernetes.io/name: annulus
app.kubernetes.io/instance: {{ include "annulus.name" . | quote }}
app.kubernetes.io/component: backup
{{- end }}

{{/* What the pods of the nodes and of the backup job have in common. */}}
{{- define "annulus.pod" -}}
# The variables of a Service whose name begins with `annulus` would look like options.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise each start would give the group access to all files of the volume.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What their containers have in common. The image has no shell. */}}
{{- define "annulus.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
