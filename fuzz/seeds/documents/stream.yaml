%YAML 1.2
---
name: a
url: http://0.0.0.0:1/${A:-b}
...
---
# empty
---
kind: List
items: [{apiVersion: x, metadata: {uid: a}}]
