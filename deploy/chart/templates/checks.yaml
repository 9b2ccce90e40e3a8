{{- /* Refuses wrong values for which values.schema.json cannot say what to do. It renders nothing. */}}
{{- $name := include "annulus.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $nodes := int .Values.nodes }}

{{- if eq (toJson .Values.enabled) "false" }}
  {{- fail (printf "enabled=false has no effect: give the dependency `condition: %s.enabled`" .Chart.Name) }}
{{- end }}

{{- /* The name of a Service begins with a letter, and that of a CronJob has at most 52 characters. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
  {{- fail (print "the name " $name " does not fit: choose a release or a fullnameOverride that gives a name of at"
      " most 45 letters, digits and dashes, with a letter first") }}
{{- end }}

{{- $installed := include "annulus.installedLayout" . }}
{{- $layout := include "annulus.layout" . }}
{{- if and $installed (ne $installed $layout) }}
  {{- fail (printf "layout cannot change: set layout=%s, or restore a backup into a new release" $installed) }}
{{- else if and (ne $layout "ring") (not (has $nodes (list 1 3 5))) }}
  {{- fail (printf "nodes is %d: give a mirror 1, 3 or 5 nodes, or set layout=ring for a ring" $nodes) }}
{{- else if and (eq $layout "ring") (or (lt $nodes 3) (gt $nodes 128)) }}
  {{- fail (printf "nodes is %d: give a ring 3 to 128 nodes, or set layout=mirror for a single node" $nodes) }}
{{- end }}

{{- $kubernetes := .Capabilities.KubeVersion.Version }}
{{- if and .Values.zones (semverCompare "<1.35.0-0" $kubernetes) }}
  {{- fail (print "zones needs Kubernetes 1.35, which tells a pod its zone, and this is " $kubernetes
      ": set zones=false, or give `helm template` your version with --kube-version") }}
{{- end }}

{{- $taken := list "id" "join" "bootstrap-expect" "listen" "advertise" "peer-listen" "peer-advertise" "http-listen"
    "data-dir" "layout" "durability" "zone" "sentinel-listen" }}
{{- $tls := (.Values.tls).secret }}
{{- if $tls }}
  {{- $taken = concat $taken (list "tls-listen" "tls-cert" "tls-key" "tls-ca" "sentinel-tls") }}
{{- end }}
{{- range $option, $value := .Values.options }}
  {{- if regexMatch "password|requirepass|secret|token" $option }}
    {{- fail (printf "options.%s: remove it; secrets belong in the Secret that the value `secret` names" $option) }}
  {{- else if has $option $taken }}
    {{- fail (printf "options.%s: remove it; the chart sets this option from its other values" $option) }}
  {{- else if not (regexMatch "^[a-z][-a-z0-9]*$" $option) }}
    {{- fail (printf "options.%s: write it as `annulus node --help` does, without the leading dashes" $option) }}
  {{- end }}
{{- end }}

{{- $own := include "annulus.nodeLabels" . | fromYaml }}
{{- range $value := list "commonLabels" "podLabels" }}
  {{- range $label, $_ := get $.Values $value | default dict }}
    {{- if hasKey $own $label }}
      {{- fail (printf "%s: remove %s; the chart selects its pods by this label" $value $label) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $volumes := list "data" "backups" "secrets" "tls" "tmp" }}
{{- range .Values.extraVolumes }}
  {{- if has .name $volumes }}
    {{- fail (printf "extraVolumes: the name %s is taken; choose another" .name) }}
  {{- end }}
  {{- $volumes = append $volumes .name }}
{{- end }}

{{- $secret := .Values.secret }}
{{- $keys := concat ($tls | empty | ternary (list "cluster-secret") list) (list "password" "http-token") }}
{{- if .Values.consoleToken }}
  {{- $keys = append $keys "console-token" }}
{{- end }}
{{- $create := print "\n\n  for key in " (join " " $keys) "; do openssl rand -hex 32 | tr -d '\\n' > $key; done\n"
    "  kubectl create secret generic " ($secret | default $name) " --namespace " $namespace
    " --from-file=" (join " --from-file=" $keys) }}
{{- if not $secret }}
  {{- fail (print "secret is not set: create a Secret as follows, and add --set secret=" $name $create) }}
{{- else }}
  {{- /* Without a cluster, as in `helm template`, each lookup is empty. With one, even an empty list has fields. */}}
  {{- with lookup "v1" "Secret" $namespace $secret }}
    {{- $data := .data | default dict }}
    {{- range $keys }}
      {{- if not (get $data .) }}
        {{- fail (printf "Secret %s lacks the key %s: add it" $secret .) }}
      {{- end }}
    {{- end }}
  {{- else }}
    {{- if lookup "v1" "Secret" $namespace "" }}
      {{- fail (print "Secret " $secret " does not exist in the namespace " $namespace ": create it" $create) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* cert-manager may make this Secret after the release, so only one that exists is checked. */}}
{{- if $tls }}
  {{- with lookup "v1" "Secret" $namespace $tls }}
    {{- $data := .data | default dict }}
    {{- range list "tls.crt" "tls.key" "ca.crt" }}
      {{- if not (get $data .) }}
        {{- fail (printf "Secret %s lacks the key %s: add it" $tls .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
