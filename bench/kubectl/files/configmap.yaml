apiVersion: v1
kind: ConfigMap
metadata:
  name: colors
  labels:
    app: paint
data:
  sky: blue
  grass: green
