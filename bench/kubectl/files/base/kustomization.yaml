resources: [pod.yaml]
configMapGenerator: [{name: options, literals: [mode=slow]}]
