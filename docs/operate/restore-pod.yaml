# A temporary pod that mounts the kgents server's volume, for `kgents restore`. See backup.md.
# With PostgreSQL, use restore-postgres-pod.yaml instead.
# If you changed the server's user, pull secrets or claim in the chart's values, change them here too.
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
      # kubectl -n kgents get statefulset kgents -o jsonpath='{.spec.template.spec.containers[0].image}'
      image: kgents.invalid/kgents:0.1.0
      # The image has no shell, so an empty mesh in a temporary folder keeps the pod running.
      args: [up, --data, /tmp/idle]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /var/lib/kgents }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - { name: data, persistentVolumeClaim: { claimName: data-kgents-0 } }
    - { name: tmp, emptyDir: {} }
