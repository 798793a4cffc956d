# For masters and the CLI. An agent needs the host's network and tools, so it runs from a package.
FROM scratch
COPY rootfs/ /
COPY --chown=65532:65532 data /var/lib/quorate
USER 65532:65532
EXPOSE 7001 7101
ENTRYPOINT ["/usr/bin/quorate"]
