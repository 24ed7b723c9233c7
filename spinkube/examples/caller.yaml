# A pod that calls an agent through the mesh, as its ServiceAccount.
# With `spinkube.serve`, change the server to http://kgents-gateway.kgents.
apiVersion: batch/v1
kind: Job
metadata:
  name: caller
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: caller
          image: kgents.invalid/kgents:0.1.0
          args:
            - --server=http://kgents.kgents:8420
            - --token-file=/var/run/secrets/kgents/token
            - call
            - calculator
            - what is the sum of 12 and 30?
          volumeMounts:
            - { name: token, mountPath: /var/run/secrets/kgents, readOnly: true }
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken: { audience: kgents, path: token }
