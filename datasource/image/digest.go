package image

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Digest is the hexadecimal SHA-256 of a large value. FromRow returns it in place of that value if the column is
// Digested. It never goes into an undo record.
type Digest string

const (
	// largeBytes is the stored size above which the database returns a Digest.
	largeBytes = 4096
	// minDigestedBytes is the least size of a large value in an image, which may have a shorter encoding.
	minDigestedBytes = largeBytes / 4
)

// The projection of a Digested column starts with one of these prefixes, unless it is NULL.
const (
	digestPrefix = "d"
	valuePrefix  = "v"
)

// digester is implemented by a database that can compute a Digest.
type digester interface {
	// digestSQL returns an expression whose length is the value's size, and one for its Digest. name and projected are the
	// expressions for the column and for its projection.
	digestSQL(c schema.Column, name, projected string) (measured, digest string)
}

func (mysqlDatabase) digestSQL(_ schema.Column, name, projected string) (measured, digest string) {
	return name, "SHA2(" + projected + ", 256)"
}

func (postgresDatabase) digestSQL(c schema.Column, name, projected string) (measured, digest string) {
	if c.DatabaseType == "bytea" {
		return name, "encode(sha256(" + name + "), 'hex')"
	}
	return projected, "encode(sha256(convert_to(" + projected + ", pg_client_encoding())), 'hex')"
}

// HasDigests reports whether the database can compute a Digest.
func HasDigests(d schema.Dialect) bool {
	_, has := databases[d].(digester)
	return has
}

// MayBeLarge reports whether the column's type is meant for large values.
func MayBeLarge(c schema.Column) bool {
	switch baseType(c.DatabaseType) {
	case "text", "mediumtext", "longtext", "blob", "mediumblob", "longblob", "json", "jsonb", "bytea", "xml", "tsvector",
		"_int2", "_int4", "_int8", "_numeric", "_text", "_varchar", "_uuid", schema.Composed:
		return true
	case "geometry", "linestring", "polygon", "multilinestring", "multipolygon":
		return IsBinary(c) // An image has PostgreSQL's polygon in a form that the server cannot hash.
	case "varchar", "varbinary":
		_, limit, _ := strings.Cut(c.DatabaseType+c.Cast, "(")
		return limit == "" || len(limit) >= len("1000)")
	}
	return false
}

// projectionOf returns the pieces of the expression that reads c.
func projectionOf(d schema.Dialect, c schema.Column) []string {
	pieces := databases[d].projection(c)
	if !c.Digested {
		return pieces
	}
	const name = "\x00"
	value := strings.Join(pieces, name)
	measured, digest := databases[d].(digester).digestSQL(c, name, value)
	return strings.Split(fmt.Sprintf("CASE WHEN OCTET_LENGTH(%s) > %d THEN CONCAT('%s', %s) WHEN %[1]s IS NOT NULL THEN CONCAT('%[5]s', %[6]s) END",
		measured, largeBytes, digestPrefix, digest, valuePrefix, value), name)
}

// typedOrDigest is like Typed, for a non-NULL value of a Digested column.
func typedOrDigest(d schema.Dialect, c schema.Column, v any) (any, error) {
	text, err := asText(v)
	if err != nil {
		return nil, err
	}
	if digest, found := strings.CutPrefix(text, digestPrefix); found {
		return Digest(digest), nil
	}
	return convertValue(databases[d].typed, c, strings.TrimPrefix(text, valuePrefix))
}

// digestOf returns the Digest that the database may have computed for an image value, or "" if the value is too small.
func digestOf(value any) Digest {
	switch v := value.(type) {
	case []byte:
		return digestIfLarge(v)
	case string:
		return digestIfLarge(v)
	case Object:
		return digestIfLarge(v.Text)
	case Array:
		return digestIfLarge(v.Text)
	}
	return ""
}

func digestIfLarge[T string | []byte](content T) Digest {
	if len(content) < minDigestedBytes {
		return ""
	}
	sum := sha256.Sum256([]byte(content))
	return Digest(hex.EncodeToString(sum[:]))
}
