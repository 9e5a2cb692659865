// Package tidb reduces the statements of MySQL, by TiDB's parser.
//
// Job: sqlparse.Parse for MySQL and MariaDB, apart since the parser is large.
// Owner: datasource/at and datasource/xa call it through sqlparse.MySQL.
// It must not know: how statements are cut into tokens, nor what AT does with them.
package tidb
