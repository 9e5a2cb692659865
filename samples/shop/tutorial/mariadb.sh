#!/bin/sh
# Runs a throwaway MariaDB for docs/tutorial.md on 127.0.0.1:3307, with the databases of shop.sql.
set -eu
dir=${1:?usage: mariadb.sh /path/of/a/new/directory}
PATH=$PATH:/usr/sbin # where Debian keeps servers
mkdir "$dir"
set -- --no-defaults --user="$(id -un)" --datadir="$dir/data" --tmpdir="$dir" --innodb-log-file-size=16M
mariadb-install-db "$@" --skip-test-db
exec mariadbd "$@" --bind-address=127.0.0.1 --port=3307 --socket=socket --skip-name-resolve \
	--init-file="$(cd "$(dirname "$0")" && pwd)/shop.sql"
