{{- define "quintet.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* The name of every object. A StatefulSet with more than 52 characters can't label its pods. */}}
{{- define "quintet.fullname" -}}
{{- $name := include "quintet.name" . }}
{{- /* A parent chart may use the release's name for its own objects. */}}
{{- $generated := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (and .Chart.IsRoot (contains $name .Release.Name)) }}
{{- $generated = $generated | lower | replace "_" "-" | replace "." "-" }}
{{- /* Releases whose names differ only at the end must not share a claim. */}}
{{- if gt (len $generated) 52 }}
{{- $generated = printf "%s-%s" (trunc 43 $generated) (sha256sum $generated | trunc 8) }}
{{- end }}
{{- default $generated .Values.fullnameOverride | trunc 52 | trimSuffix "-" }}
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

{{/* The value of QUINTET_BUCKETS. */}}
{{- define "quintet.buckets" -}}
{{- $entries := list }}
{{- range .Values.buckets }}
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
