// Package db embeds the SQL scripts that create the table of qiao.Once in a service's database.
package db

import "embed"

// Scripts holds mysql.sql (also for MariaDB), postgresql.sql and sqlite.sql. Each script creates the table if it is
// missing.
//
//go:embed *.sql
var Scripts embed.FS
