// Package db embeds the SQL scripts that create the tables of a coordinator's store.
package db

import _ "embed" // for the files

// MySQL creates the tables in MySQL 8 and MariaDB, if they are missing.
//
//go:embed mysql.sql
var MySQL string

// PostgreSQL creates the tables in PostgreSQL, if they are missing.
//
//go:embed postgresql.sql
var PostgreSQL string
