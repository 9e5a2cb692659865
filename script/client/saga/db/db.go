// Package db embeds the SQL scripts that create the tables of the saga log.
package db

import "embed"

// Scripts are mysql.sql (MariaDB too), postgresql.sql and sqlite.sql. Each creates the tables if they are missing.
//
//go:embed *.sql
var Scripts embed.FS
