// Package db embeds the SQL scripts that create the fence's table in a service's database.
package db

import "embed"

// Scripts are mysql.sql (MariaDB too), postgresql.sql and sqlite.sql. Each creates
// what is missing.
//
//go:embed *.sql
var Scripts embed.FS
