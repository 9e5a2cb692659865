package sagalog

import (
	"context"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/clip"
)

// limits describes the value sizes and the characters that the tables accept. The store reads the limits from the
// database when it opens, because an administrator may have widened the columns.
type limits struct {
	// columns holds the width of each column that has a limit. The key is "table.column".
	columns map[string]columnWidth
	// maxRune is the highest character that is written literally in JSON. Higher characters are written as \u escapes,
	// which every character set can store and every JSON parser can read.
	maxRune rune
	// packetBytes is the maximum total size of one statement's parameters.
	packetBytes int
}

// columnWidth is the capacity of a column, in characters or in bytes. Zero means no limit.
type columnWidth struct{ characters, bytes int }

// unlimited describes a database that accepts values of any size, with any characters.
var unlimited = limits{maxRune: utf8.MaxRune, packetBytes: math.MaxInt}

// packetOverhead is the number of bytes in a MySQL packet that are reserved for everything except the parameters.
const packetOverhead = 4096

// readLimits reads the limits from the database's catalog. SQLite has none.
func (s *SQL) readLimits(ctx context.Context) (limits, error) {
	found := unlimited
	found.columns = map[string]columnWidth{}
	tables := []string{s.cfg.TablePrefix + "state_machine_def", s.cfg.TablePrefix + "state_machine_inst", s.cfg.TablePrefix + "state_inst"}
	var err error
	switch s.dialect {
	case mysql:
		err = s.readMySQLLimits(ctx, &found, tables)
	case postgresql:
		err = s.readPostgreSQLLimits(ctx, &found, tables)
	}
	if err != nil {
		return found, fmt.Errorf("saga log: read the lengths of the tables' columns: %w", err)
	}
	return found, nil
}

func (s *SQL) readMySQLLimits(ctx context.Context, found *limits, tables []string) error {
	var clientCharset string
	err := s.cfg.DB.QueryRowContext(ctx, "SELECT @@max_allowed_packet, @@character_set_client").Scan(&found.packetBytes, &clientCharset)
	if err != nil {
		return err
	}
	found.packetBytes = max(found.packetBytes-packetOverhead, packetOverhead)
	found.maxRune = maxRuneOf(clientCharset)
	for _, table := range tables {
		where, args := s.inCatalog(table)
		rows, err := s.cfg.DB.QueryContext(ctx, "SELECT LOWER(column_name), LOWER(data_type), character_maximum_length, character_octet_length, "+
			"COALESCE(character_set_name, 'binary') FROM information_schema.columns WHERE character_octet_length > 0 AND "+where, args...)
		if err != nil {
			return err
		}
		for rows.Next() {
			var column, kind, charset string
			var characters, bytes uint64
			if err := rows.Scan(&column, &kind, &characters, &bytes, &charset); err != nil {
				_ = rows.Close()
				return err
			}
			w := columnWidth{characters: int(min(characters, math.MaxInt32))}
			if !strings.HasSuffix(kind, "char") { // TEXT and BLOB columns are limited in bytes.
				w = columnWidth{bytes: int(min(bytes, math.MaxInt32))}
			}
			found.columns[table+"."+column] = w
			if charset != "binary" {
				found.maxRune = min(found.maxRune, maxRuneOf(charset))
			}
		}
		if err := rows.Err(); err != nil {
			return err
		}
	}
	return nil
}

// maxRuneOf returns the highest character up to which a MySQL character set can store all characters.
func maxRuneOf(charset string) rune {
	switch strings.ToLower(charset) {
	case "utf8mb4", "utf16", "utf32":
		return utf8.MaxRune
	case "utf8", "utf8mb3", "ucs2":
		return 0xffff
	}
	return utf8.RuneSelf - 1
}

func (s *SQL) readPostgreSQLLimits(ctx context.Context, found *limits, tables []string) error {
	var encoding string
	if err := s.cfg.DB.QueryRowContext(ctx, "SELECT current_setting('server_encoding')").Scan(&encoding); err != nil {
		return err
	}
	if encoding != "UTF8" {
		found.maxRune = utf8.RuneSelf - 1
	}
	for _, table := range tables {
		// For varchar(n) and char(n), atttypmod is n plus 4.
		rows, err := s.cfg.DB.QueryContext(ctx, "SELECT attname::text, atttypmod - 4 FROM pg_attribute "+
			"WHERE attrelid = $1::text::regclass AND atttypid IN ('varchar'::regtype, 'bpchar'::regtype) AND atttypmod > 4", table)
		if err != nil {
			return err
		}
		for rows.Next() {
			var column string
			var characters int
			if err := rows.Scan(&column, &characters); err != nil {
				_ = rows.Close()
				return err
			}
			found.columns[table+"."+column] = columnWidth{characters: characters}
		}
		if err := rows.Err(); err != nil {
			return err
		}
	}
	return nil
}

// excess returns the amount by which text is too long for the column, and its unit: "characters" or "bytes". It returns
// 0 if the text fits.
func (w columnWidth) excess(text string) (n int, unit string) {
	if w.characters > 0 && len(text) > w.characters {
		if n := utf8.RuneCountInString(text) - w.characters; n > 0 {
			return n, "characters"
		}
	}
	if w.bytes > 0 && len(text) > w.bytes {
		return len(text) - w.bytes, "bytes"
	}
	return 0, ""
}

// fitLabel fits a purely descriptive text into a column, by truncating it and replacing unsupported characters.
func (r *limits) fitLabel(column, text string) string {
	text = strings.Map(func(c rune) rune {
		if c > r.maxRune || c == 0 {
			return '?'
		}
		return c
	}, text)
	w := r.columns[column]
	for n, _ := w.excess(text); n > 0; n, _ = w.excess(text) {
		text = clip.Prefix(text, len(text)-n)
	}
	return text
}

// escaped replaces the characters above maxRune in a JSON text with \u escapes.
func (r *limits) escaped(text string) string {
	if r.maxRune == utf8.MaxRune || !strings.ContainsFunc(text, func(c rune) bool { return c > r.maxRune }) {
		return text
	}
	var b strings.Builder
	for _, c := range text {
		switch {
		case c <= r.maxRune:
			b.WriteRune(c)
		case c > 0xffff: // JSON writes this character as a UTF-16 surrogate pair.
			offset := c - 0x10000
			high := 0xd800 + (offset >> 10)
			low := 0xdc00 + (offset & 0x3ff)
			fmt.Fprintf(&b, `\u%04x\u%04x`, high, low)
		default:
			fmt.Fprintf(&b, `\u%04x`, c)
		}
	}
	return b.String()
}
