apiVersion: v2
appVersion: 0.7.0
description: A MyDataStore cluster, managed by the MyDataStore operator
name: mydatastore
type: application
version: 0.7.0
