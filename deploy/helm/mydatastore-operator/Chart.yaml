apiVersion: v2
appVersion: 0.7.0
description: The Kubernetes operator of MyDataStore
name: mydatastore-operator
type: application
version: 0.7.0
