apiVersion: v1
kind: Pod
metadata: {name: one}
spec: {containers: [{name: one, image: example.com/one:1}]}
