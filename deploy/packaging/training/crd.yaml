apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: queues.training.knarr.dev}
spec:
  group: training.knarr.dev
  scope: Namespaced
  names: {plural: queues, kind: Queue}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                topic: {type: string, maxLength: 63}
                partitions: {type: integer, minimum: 1, default: 4}
                consumers:
                  type: array
                  maxItems: 32
                  items:
                    type: object
                    properties:
                      name: {type: string, maxLength: 63}
                      weight: {type: integer}
              x-kubernetes-validations:
                - rule: self.topic.matches('^[a-z][a-z0-9-]*$') && !self.topic.startsWith('kube-')
                - rule: "!has(self.consumers) || size(self.consumers) <= self.partitions"
                - rule: "!has(self.consumers) || self.consumers.all(each, each.weight >= 0 && each.name != self.topic)"
