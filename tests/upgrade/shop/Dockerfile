FROM base:1
RUN mkdir /www && echo shop-page >/www/index.html && echo pod-payload >/www/payload
CMD ["httpd", "-f", "-p", "8000", "-h", "/www"]
