{{- $spec := omit .Values "global" "config" }}
{{- /* The resource takes settings as strings. */}}
{{- $config := dict }}
{{- range $name, $value := .Values.config }}
{{- $_ := set $config $name (ternary $value (toJson $value) (kindIs "string" $value)) }}
{{- $_ := set $spec "config" $config }}
{{- end -}}
apiVersion: mydatastore.dev/v1alpha1
kind: MyDataStore
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
spec: {{ toJson $spec }}
