// Package db embeds the SQL scripts that create the TCC fence table in a service's database. The fence makes each phase
// of a TCC branch run at most once.
package db

import "embed"

// Scripts holds mysql.sql (also for MariaDB), postgresql.sql and sqlite.sql. Each script creates the table if it is
// missing.
//
//go:embed *.sql
var Scripts embed.FS
