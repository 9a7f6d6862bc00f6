apiVersion: v2
appVersion: 0.7.0
description: Three MyDataStore nodes with a Sentinel service, without the operator
name: mydatastore-statefulset
type: application
version: 0.7.0
