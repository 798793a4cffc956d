# Gives each PVC a directory in the GlusterFS volume of docs/reference/glusterfs.md.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: replicated
provisioner: docker.quorate.dev
parameters:
  shared: "true"
  subdirectory: "true"
  option.type: none
  option.o: bind
  option.device: /mnt/quorate/volumes
