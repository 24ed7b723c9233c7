# A temporary pod that can reach the mesh's PostgreSQL database, for `kgents restore`. See backup.md.
# If you changed the server's user or pull secrets in the chart's values, or the database's Secret is not
# `kgents-postgres`, change them here too.
apiVersion: v1
kind: Pod
metadata: { name: kgents-restore }
spec:
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      # Use the server's image, which this command prints:
      # kubectl -n kgents get deployment kgents -o jsonpath='{.spec.template.spec.containers[0].image}'
      image: kgents.invalid/kgents:0.1.0
      # The image has no shell, so a sample agent on the loopback address keeps the pod running.
      args: [demo, --agent, --listen, "127.0.0.1:8080"]
      env:
        - name: KGENTS_STATE
          valueFrom: { secretKeyRef: { name: kgents-postgres, key: url } }
        - { name: KGENTS_STATE_KEY, value: /var/run/kgents/state/key }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /var/lib/kgents }
        - { name: state, mountPath: /var/run/kgents/state, readOnly: true }
        - { name: tmp, mountPath: /tmp }
  volumes:
    # Needs room for the exported mesh and the backup, including both audit logs.
    - { name: data, emptyDir: {} }
    - { name: state, secret: { secretName: kgents-postgres, defaultMode: 0440 } }
    - { name: tmp, emptyDir: {} }
