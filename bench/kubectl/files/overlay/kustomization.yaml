resources: [../base]
namePrefix: prod-
images: [{name: example.com/one, newTag: "2"}]
