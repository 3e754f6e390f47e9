apiVersion: v2
name: lockfs
description: A distributed lock manager that pods use as a file system
type: application
version: 0.14.0-dev
appVersion: 0.14.0-dev
home: https://github.com/lockfs/lockfs
