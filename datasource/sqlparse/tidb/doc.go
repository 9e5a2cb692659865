// Package tidb implements sqlparse.Parse for MySQL and MariaDB with TiDB's parser. It is a separate package because
// that parser is large. AT and XA call it through sqlparse.MySQL.
package tidb
