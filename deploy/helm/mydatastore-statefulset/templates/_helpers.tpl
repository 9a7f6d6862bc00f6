{{- define "mydatastore.selector" -}}
{app.kubernetes.io/name: mydatastore, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- define "mydatastore.secret" -}}
{{ .Values.secretName | default (printf "%s-default-password" .Release.Name) }}
{{- end }}
