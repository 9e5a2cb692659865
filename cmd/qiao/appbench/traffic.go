package appbench

import (
	"bytes"
	"encoding/binary"
	"net"
	"strings"
	"sync/atomic"

	"github.com/go-sql-driver/mysql"
)

// traffic counts the statements, prepares and bytes that a service sends to its databases, over all connections. It
// decodes just enough of the MySQL and PostgreSQL wire protocols to do so.
type traffic struct{ statements, prepares, bytes atomic.Int64 }

// watch returns a DSN for s whose connections are counted, valid until release is called. If the traffic cannot be
// decoded (SQLite, or MySQL with TLS or compression), watch returns the original DSN.
func (t *traffic) watch(s Server) (dsn string, release func(), err error) {
	count := t.countPostgreSQL
	switch s.Driver {
	case "sqlite":
		return s.DSN, func() {}, nil
	case "mysql":
		cfg, err := mysql.ParseDSN(s.DSN)
		if err != nil {
			return s.DSN, func() {}, err
		}
		if cfg.TLS != nil || strings.Contains(s.DSN, "compress=true") {
			return s.DSN, func() {}, nil
		}
		count = t.countMySQL
	}
	return s.intercept(func(conn net.Conn) net.Conn { return countedConn{conn, count} })
}

// countedConn passes the data of each Write to count. It relies on the MySQL and pgx drivers writing only whole
// messages.
type countedConn struct {
	net.Conn
	count func([]byte)
}

func (c countedConn) Write(data []byte) (int, error) {
	c.count(data)
	return c.Conn.Write(data)
}

// countMySQL counts one MySQL packet. The counts match the server's status variables Questions, Com_stmt_prepare and
// Bytes_received, except that COM_QUIT is not counted as a statement.
func (t *traffic) countMySQL(packet []byte) {
	// A packet has three bytes of length, a sequence number, and then the command.
	const (
		sequenceOffset = 3
		commandOffset  = 4
	)
	const (
		comQuery       = 0x03
		comStmtPrepare = 0x16
		comStmtExecute = 0x17
	)
	t.bytes.Add(int64(len(packet)))
	if len(packet) <= commandOffset || packet[sequenceOffset] != 0 { // a login packet, or the continuation of a command
		return
	}
	switch packet[commandOffset] {
	case comQuery:
		t.countText(packet[commandOffset+1:], true) // a backslash escapes a quote in MySQL
	case comStmtPrepare:
		t.prepares.Add(1)
	case comStmtExecute:
		t.statements.Add(1)
	}
}

// countPostgreSQL counts a series of PostgreSQL messages. Each message has a type byte, followed by four bytes with the
// length of the rest of the message, including those four bytes.
func (t *traffic) countPostgreSQL(messages []byte) {
	const headerSize = 5
	const (
		startup = 0 // the startup message has no type byte, and begins with the high byte of its length
		query   = 'Q'
		parse   = 'P'
		execute = 'E'
	)
	t.bytes.Add(int64(len(messages)))
	for len(messages) >= headerSize && messages[0] != startup {
		end := min(1+int(binary.BigEndian.Uint32(messages[1:])), len(messages))
		switch messages[0] {
		case query:
			t.countText(messages[headerSize:end], false) // a backslash is an ordinary character here
		case parse:
			t.prepares.Add(1)
		case execute:
			t.statements.Add(1)
		}
		messages = messages[end:]
	}
}

// countText counts the semicolon-separated statements in an SQL text. It avoids package sqlparse, whose allocations
// would inflate the measured allocations.
func (t *traffic) countText(text []byte, backslashEscapes bool) {
	for {
		text = bytes.TrimLeft(text, "; \t\r\n\x00")
		if len(text) == 0 {
			return
		}
		t.statements.Add(1)
		if bytes.HasPrefix(text, []byte("PREPARE ")) && !bytes.HasPrefix(text, []byte("PREPARE TRANSACTION ")) {
			t.prepares.Add(1)
		}
		text = afterStatement(text, backslashEscapes)
	}
}

// afterStatement returns the text after the first semicolon that is outside of quotes, or nil if there is no such
// semicolon.
func afterStatement(text []byte, backslashEscapes bool) []byte {
	var quote byte // the character that opened the current quoted text, or 0 outside of quotes
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quote == 0 && c == ';':
			return text[i+1:]
		case quote == 0 && (c == '\'' || c == '"' || c == '`'):
			quote = c
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0 && c == '\\' && backslashEscapes:
			i++ // skip the escaped character
		}
	}
	return nil
}
