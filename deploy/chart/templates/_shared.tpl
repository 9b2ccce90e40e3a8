{{/*
The name of the StatefulSet and of the Service for clients, with which all other names begin. No upgrade may change it.

A dependency leaves the name of the release to its application. Charts up to 0.6.5 took that name, so a dependency takes
the name under which the cluster has its StatefulSet, or else its volumes. An annotation tells the aliases apart.
*/}}
{{- define "annulus.name" -}}
{{- if not (hasKey . "annulusName") }}
  {{- $name := .Values.fullnameOverride | default .Release.Name }}
  {{- if and (not .Values.fullnameOverride) (contains "/charts/" .Template.BasePath) }}
    {{- $namespace := .Release.Namespace }}
    {{- $bare := $name }}
    {{- $name = printf "%s-%s" $bare (.Chart.Name | lower | replace "_" "-") }}
    {{- $found := dig "metadata" "annotations" dict (lookup "apps/v1" "StatefulSet" $namespace $bare) }}
    {{- if lookup "apps/v1" "StatefulSet" $namespace $name }}
    {{- else if hasKey $found "annulus/layout" }}
      {{- if eq (dig "annulus/chart" .Chart.Name $found) .Chart.Name }}{{ $name = $bare }}{{ end }}
    {{- else }}
      {{- /* Kubernetes gives a claim the labels by which its StatefulSet selects the pods. */}}
      {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $bare) }}
      {{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $claim) "annulus" }}
        {{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name) }}
          {{- fail (printf "there are volumes of both %s and %s: set %s.fullnameOverride to the one with your keys"
              $bare $name .Chart.Name) }}
        {{- end }}
        {{- $name = $bare }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- /* The templates share this context, so the cluster is asked only once. */}}
  {{- $_ := set . "annulusName" $name }}
{{- end }}
{{- .annulusName }}
{{- end }}

{{/* The layout that the installed StatefulSet names, if Helm can see one. */}}
{{- define "annulus.installedLayout" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "annulus.name" .) }}
{{- dig "metadata" "annotations" "annulus/layout" "" $installed }}
{{- end }}

{{/*
The layout of the cluster. It is empty if the volumes may hold a cluster whose layout Helm cannot see, as after
`helm uninstall` and in `helm template`. The nodes then keep the layout of their volumes, or form a mirror.
*/}}
{{- define "annulus.layout" -}}
{{- $namespace := .Release.Namespace }}
{{- $layout := .Values.layout | default (include "annulus.installedLayout" .) }}
{{- if $layout }}
  {{- $layout }}
{{- else if lookup "v1" "Secret" $namespace .Values.secret }}
  {{- $claim := printf "data-%s-0" (include "annulus.name" .) }}
  {{- if not (lookup "v1" "PersistentVolumeClaim" $namespace $claim) }}mirror{{ end }}
{{- end }}
{{- end }}

{{/* The durability of the nodes: that of the values, or else that of the installed pods, or else `interval`. */}}
{{- define "annulus.durability" -}}
{{- $durability := "interval" }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "annulus.name" .) }}
{{- range dig "spec" "template" "spec" "containers" list $installed }}
  {{- range .env }}
    {{- if eq .name "ANNULUS_DURABILITY" }}{{ $durability = .value }}{{ end }}
  {{- end }}
{{- end }}
{{- .Values.durability | default $durability }}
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

{{/*
The labels and annotations of an object or a pod, from the list: context, name of the template with the chart's labels,
further labels, further annotations. The chart's labels take precedence, and `common…` values have the least.
*/}}
{{- define "annulus.metadata" -}}
{{- $context := first . }}
{{- $own := include (index . 1) $context | fromYaml -}}
labels: {{ mergeOverwrite dict ($context.Values.commonLabels | default dict) (index . 2 | default dict) $own | toJson }}
{{- with mergeOverwrite dict ($context.Values.commonAnnotations | default dict) (index . 3 | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/*
A security context, from the list: the chart's fields, the user's fields. An empty text removes a field. The defaults
are not in values.yaml, because `helm upgrade --reuse-values` ignores what a new chart has there.
*/}}
{{- define "annulus.securityContext" -}}
{{- $fields := first . }}
{{- range $field, $value := last . }}
  {{- $_ := set $fields $field $value }}
  {{- if has (toJson $value) (list "null" `""`) }}{{ $_ = unset $fields $field }}{{ end }}
{{- end -}}
securityContext: {{ toJson $fields }}
{{- end }}

{{/*
An argument of the node, from the list: option, value. Helm reads yes, no, on and off as booleans, and 0660 as 432.
*/}}
{{- define "annulus.argument" -}}
{{- $option := first . }}
{{- $value := last . }}
{{- /* JSON writes large numbers without exponents. */}}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
{{- $isOn := has (lower $text) (list "true" "yes" "on" "1") }}
{{- $isFlag := has $option (list "accept-loss" "insecure" "lock-memory" "low-latency" "lower-clock-bound" "replace"
    "sentinel-tls" "stop-at-eof" "touch-ahead") }}
{{- if and $isFlag (not $isOn) }}
  {{- fail (printf "options.%s is %s: remove it, or set this flag to true" $option $text) }}
{{- else if $isFlag }}
  {{- print "--" $option }}
{{- else if not (kindIs "bool" $value) }}
  {{- if and (eq $option "unix-permissions") (not (kindIs "string" $value)) (not (regexMatch "^[67][0-7]{2}$" $text)) }}
    {{- fail (printf "options.%s is the number %s: put the mode in quotes" $option $text) }}
  {{- end }}
  {{- print "--" $option "=" $text }}
{{- else if has $option (list "extended-redis-compatibility" "tls-auth-clients") }}
  {{- print "--" $option "=" (ternary "yes" "no" $value) }}
{{- else if and $value (eq $option "huge-pages") }}
  {{- print "--" $option }}
{{- else }}
  {{- fail (printf "options.%s is %s: give it a value of `annulus node --help`, in quotes" $option $text) }}
{{- end }}
{{- end }}

{{- define "annulus.clientPort" -}}
{{ if (.Values.tls).secret }}7443{{ else }}7400{{ end }}
{{- end }}

{{/* What the pods of the nodes and of the backup job have in common. */}}
{{- define "annulus.pod" -}}
# The variables of a Service whose name begins with `annulus` would look like options.
enableServiceLinks: false
automountServiceAccountToken: false
{{- /* Without OnRootMismatch, each start would give the group access to all files of the volume. */}}
{{- $defaults := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532
    "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{ include "annulus.securityContext" (list $defaults .Values.podSecurityContext) }}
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
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true
    "capabilities" (dict "drop" (list "ALL")) }}
{{ include "annulus.securityContext" (list $defaults .Values.securityContext) }}
{{- end }}

{{/* The volumes that both have. Backups and restores keep files in /tmp, also those of `kubectl exec`. */}}
{{- define "annulus.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "annulus.volumeMounts" -}}
- {name: secrets, mountPath: /etc/annulus, readOnly: true}
{{- if (.Values.tls).secret }}
- {name: tls, mountPath: /etc/annulus-tls, readOnly: true}
{{- end }}
- {name: tmp, mountPath: /tmp}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}
