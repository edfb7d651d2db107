{{- define "quintet.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* A StatefulSet with more than 52 characters can't label its pods. Names that differ at the end must not share a claim. */}}
{{- define "quintet.shortened" -}}
{{- ternary (printf "%s-%s" (trunc 43 .) (sha256sum . | trunc 8)) . (gt (len .) 52) }}
{{- end }}

{{/* The name of the server's objects. */}}
{{- define "quintet.fullname" -}}
{{- $name := include "quintet.name" . }}
{{- /* A parent chart may use the release's name for its own objects. */}}
{{- $generated := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (and .Chart.IsRoot (contains $name .Release.Name)) }}
{{- $generated = $generated | lower | replace "_" "-" | replace "." "-" }}
{{- default (include "quintet.shortened" $generated) .Values.fullnameOverride | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/* The component keeps the Service from selecting the pods of a parent chart with the same name. */}}
{{- define "quintet.selectorLabels" -}}
app.kubernetes.io/name: {{ include "quintet.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: standalone
{{- end }}

{{- define "quintet.labels" -}}
{{ include "quintet.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "quintet.secretName" -}}
{{- default (include "quintet.fullname" .) .Values.auth.existingSecret }}
{{- end }}

{{- define "quintet.claimName" -}}
{{- default (include "quintet.fullname" .) .Values.persistence.existingClaim }}
{{- end }}

{{/* An upgrade with --reuse-values doesn't get the defaults of new values. */}}
{{- define "quintet.clientPort" -}}
{{- default 8080 .Values.service.clientPort }}
{{- end }}

{{/* The value of QUINTET_BUCKETS. */}}
{{- define "quintet.buckets" -}}
{{- $entries := list }}
{{- $names := list }}
{{- range .Values.buckets }}
{{- if has .name $names }}
{{- fail (printf "buckets lists %s twice: keep the entry with the policy that you want" .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- $suffix := ternary ":download" "" (eq (default "none" .policy) "download") }}
{{- $entries = append $entries (print .name $suffix) }}
{{- end }}
{{- join "," $entries }}
{{- end }}

{{/* The value of QUINTET_HOSTS: every name by which a pod can resolve the Service, and the names from outside. */}}
{{- define "quintet.hosts" -}}
{{- $service := include "quintet.fullname" . }}
{{- $qualified := printf "%s.%s" $service .Release.Namespace }}
{{- $hosts := list $service $qualified (print $qualified ".svc") (print $qualified ".svc." .Values.clusterDomain) }}
{{- if .Values.ingress.enabled }}
{{- $hosts = concat $hosts .Values.ingress.hosts }}
{{- end }}
{{- concat $hosts .Values.extraHosts | uniq | join "," }}
{{- end }}

{{/* The repository, in the global registry if there is one, and the tag. */}}
{{- define "quintet.image" -}}
{{- $repository := .Values.image.repository }}
{{- with (.Values.global).imageRegistry }}
{{- $path := regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "" }}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) $path }}
{{- end }}
{{- $tag := .Values.image.tag }}
{{- /* Helm reads a tag of digits as a float, which it would print with an exponent. */}}
{{- if kindIs "float64" $tag }}
{{- if or (ne (floor $tag) $tag) (gt $tag 1e15) }}
{{- fail (printf "image.tag was read as the number %v, which may have lost digits: put it in quotes" $tag) }}
{{- end }}
{{- $tag = int64 $tag }}
{{- end }}
{{- printf "%s:%v" $repository (default .Chart.AppVersion $tag) }}
{{- end }}

{{/* The number of bytes in a quantity that the schema has accepted. */}}
{{- define "quintet.bytes" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit) | int64 }}
{{- end }}

{{/* The server's resources, which always have a memory limit. */}}
{{- define "quintet.resources" -}}
{{- $resources := deepCopy (default dict .Values.resources) }}
{{- $request := default 0 ($resources.requests).memory }}
{{- $requestBytes := include "quintet.bytes" $request | int64 }}
{{- /* A request that was copied from MinIO's values is often less than the server needs. */}}
{{- $limit := ternary $request "1Gi" (gt $requestBytes (include "quintet.bytes" "1Gi" | int64)) }}
{{- $limit = default $limit ($resources.limits).memory }}
{{- $limitBytes := include "quintet.bytes" $limit | int64 }}
{{- if lt $limitBytes (include "quintet.bytes" "512Mi" | int64) }}
{{- fail (printf "resources.limits.memory is %v, with which the server would refuse uploads: set at least 512Mi, or remove it" $limit) }}
{{- end }}
{{- if gt $requestBytes $limitBytes }}
{{- fail (printf "resources.requests.memory is %v, which exceeds the limit of %v: raise or remove the limit" $request $limit) }}
{{- end }}
{{- mergeOverwrite $resources (dict "limits" (dict "memory" $limit)) | toYaml }}
{{- end }}
