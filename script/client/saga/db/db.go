// Package db embeds the SQL scripts that create the tables of the saga log.
package db

import "embed"

// Scripts holds mysql.sql (also for MariaDB), postgresql.sql and sqlite.sql. Each script creates the tables if they are
// missing.
//
//go:embed *.sql
var Scripts embed.FS
