// Package db embeds the SQL scripts that create AT's tables in a service's database.
package db

import "embed"

// Scripts are mysql.sql (MariaDB too), postgresql.sql and sqlite.sql. Each creates
// what is missing.
//
//go:embed *.sql
var Scripts embed.FS
