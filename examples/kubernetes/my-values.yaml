# Your settings for the chart. chart/values.yaml describes all of them.
image:
  repository: lockfs # for example, registry.example.com/lockfs
namespaces:
  shop:
    user: 1000
