apiVersion: v2
name: lockfs
description: A distributed lock manager that pods use as a file system
type: application
version: 0.13.0
appVersion: 0.13.0
home: https://github.com/lockfs/lockfs
