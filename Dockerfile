# Container images with zklock. doc/platforms.md describes their use.
#
#   docker build -t zklock .                                # a PostgreSQL server with pg_cron
#   docker build -t zklock-extension --target extension .   # an image volume for CloudNativePG
#
# BASE_IMAGE is a Debian image with PostgreSQL PG_MAJOR, whose apt sources have that version's headers
# and pg_cron. Alpine images do not work. BASE_USER is the user that the base image runs as: root by
# default, and 26 for CloudNativePG's images.

ARG PG_MAJOR=18
ARG BASE_IMAGE=docker.io/library/postgres:${PG_MAJOR}-trixie

FROM ${BASE_IMAGE} AS build
ARG PG_MAJOR
USER root
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        gcc libc6-dev make "postgresql-server-dev-${PG_MAJOR}" libpq-dev \
        libkrb5-dev libnghttp2-dev libprotobuf-c-dev libssl-dev libzookeeper-mt-dev
WORKDIR /zklock
COPY Makefile zklock.control ./
COPY sql sql
COPY src src
RUN make -j"$(nproc)" install DESTDIR=/staged with_llvm=no WITH_ETCD=yes WITH_ZOOKEEPER=yes WITH_RUN=yes \
        WITH_OPENSSL=yes WITH_KERBEROS=yes PG_CONFIG="/usr/lib/postgresql/${PG_MAJOR}/bin/pg_config"
# An image volume cannot install packages. Collect the shared libraries that zklock needs and postgres does not.
RUN set -e; mkdir /system; \
    ldd "/usr/lib/postgresql/${PG_MAJOR}/bin/postgres" >/tmp/postgres-libraries; \
    for library in $(ldd /staged/usr/lib/postgresql/*/lib/zklock*.so | awk '$2 == "=>" { print $3 }'); do \
        grep -qF "$library" /tmp/postgres-libraries || cp -L "$library" /system/; \
    done

FROM scratch AS extension
ARG PG_MAJOR
COPY --from=build /staged/usr/lib/postgresql/${PG_MAJOR}/lib/ /lib/
COPY --from=build /staged/usr/share/postgresql/${PG_MAJOR}/extension/ /share/extension/
COPY --from=build /system/ /system/
COPY --from=build /usr/share/doc/libnghttp2-14/copyright /licenses/nghttp2
COPY --from=build /usr/share/doc/libprotobuf-c1/copyright /licenses/protobuf-c
COPY --from=build /usr/share/doc/libzookeeper-mt2/copyright /licenses/zookeeper
COPY LICENSE /licenses/zklock

FROM ${BASE_IMAGE} AS server
ARG PG_MAJOR
USER root
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        libgssapi-krb5-2 libnghttp2-14 libprotobuf-c1 libzookeeper-mt2 "postgresql-${PG_MAJOR}-cron" \
 && rm -rf /var/lib/apt/lists/*
COPY --from=build /staged/usr/ /usr/
RUN ln -s /usr/lib/postgresql/*/bin/zklock-run /usr/local/bin/
# The user that the base image runs as. A Dockerfile cannot read it.
ARG BASE_USER=root
USER ${BASE_USER}
