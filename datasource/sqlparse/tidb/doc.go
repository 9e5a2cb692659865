// Package tidb parses the statements of MySQL and MariaDB into a sqlparse.Statement, using TiDB's parser. It is a
// separate package because that parser is large. Importing it sets sqlparse.MySQL, through which AT and XA call it.
//
// TiDB's syntax tree validates and classifies a statement, while the text of the clauses comes from the tokens of
// sqlparse. A statement is refused if the two disagree. If the parser does not know an expression, it gets the statement's
// outline instead; see sqlparse.Source.Outline. Start reading at buildStatement in parse.go.
package tidb
