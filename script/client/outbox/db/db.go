// Package db embeds the SQL scripts that create the outbox's tables in a service's database.
package db

import "embed"

// Scripts holds mysql.sql (also for MariaDB), postgresql.sql and sqlite.sql. Each script creates the tables if they are
// missing. The scripts with the prefixes delayed_ and inbox_ create the optional tables for delayed messages and for
// the inbox.
//
//go:embed *.sql
var Scripts embed.FS
