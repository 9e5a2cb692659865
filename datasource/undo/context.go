package undo

import (
	"fmt"
	"strconv"
	"strings"
)

// Context is the metadata of an undo record, which is stored in the column "context" of the table undo_log. As in Java,
// the column has the form "key=value&key=value". The zero value describes an uncompressed record in a single row,
// written by Qiao.
type Context struct {
	// Serializer is the name of the record's format, which selects the parser in Java. "" means Jackson.
	Serializer string
	// Compressor is the name of Java's CompressorType. "" means NONE.
	Compressor string
	// Parts is set if a large record is split over several rows of undo_log. It lists the branch ids of the rows that
	// hold the rest of the content, in order.
	Parts []int64
	// Java is set if a Java resource manager wrote the record. Its images then hold the values as MySQL Connector/J
	// reads them.
	Java bool
	// GoOnly prevents Java services from rolling the record back. String writes it, but ParseContext never sets it.
	GoOnly bool
}

// writtenByQiao is the pair that marks records written by Qiao. Java ignores pairs that it does not know.
const writtenByQiao = "by=qiao"

// extendedSerializer is the serializer name of a record in Jackson's format that has
// entries with an Extension, which Java and older releases cannot undo. The name is
// no longer than "jackson", so that the context has room for the same number of
// parts.
const extendedSerializer = "qiao-v2"

// goOnlySerializer is the serializer name of a record in Jackson's format that only Go services may roll back. It
// produces "serializer=qiao&serializer", in which the key appears a second time without a value.
//
// Java drops the second pair, finds no parser named "qiao", and asks the coordinator to retry. In every release of this
// SDK, ParseContext lets the second pair reset the name to the default. Simply using a new name would lock out earlier
// releases too.
const goOnlySerializer = "qiao&serializer"

// MaxContext is the width of the column context, in characters.
const MaxContext = 128

// String returns the value of the context column for a record that Qiao writes.
func (c Context) String() string {
	compressor := c.Compressor
	if compressor == "" {
		compressor = "NONE"
	}
	serializer := "jackson"
	if c.Serializer == extendedSerializer {
		serializer = extendedSerializer
	} else if c.GoOnly {
		serializer = goOnlySerializer
	}
	text := "serializer=" + serializer + "&compressorType=" + compressor + "&" + writtenByQiao
	if len(c.Parts) == 0 {
		return text
	}
	ids := make([]string, len(c.Parts))
	for i, id := range c.Parts {
		ids[i] = strconv.FormatInt(id, 10)
	}
	return text + "&subId=" + strings.Join(ids, ",")
}

// PartContext returns the value of the context column for the rows that hold the further parts of a branch's record.
func PartContext(branchID int64) string { return fmt.Sprintf("branchId=%d", branchID) }

// ParseContext parses the context column of a row. The error is ErrUndecodable.
func ParseContext(text string) (Context, error) {
	c := Context{Java: true}
	for pair := range strings.SplitSeq(text, "&") {
		key, value, _ := strings.Cut(pair, "=")
		switch {
		case pair == writtenByQiao:
			c.Java = false
		case key == "serializer" && value != "jackson":
			c.Serializer = value
		case key == "compressorType" && value != "NONE":
			c.Compressor = value
		case key == "branchId":
			return Context{}, undecodable("it is a part of the record of branch %s", value)
		case key == "subId":
			for id := range strings.SplitSeq(strings.TrimSuffix(value, ","), ",") {
				n, err := strconv.ParseInt(id, 10, 64)
				if err != nil {
					return Context{}, undecodable("its part %q is no branch id", id)
				}
				c.Parts = append(c.Parts, n)
			}
		}
	}
	return c, nil
}

// Readable returns ErrForeign if the record is not in Jackson's format. The caller then does not need to read the
// record's content.
func (c Context) Readable() error {
	if c.Serializer == "" || c.Serializer == extendedSerializer {
		return nil
	}
	return fmt.Errorf("%w: it is serialized by %s; set client.undo.logSerialization=jackson (seata.client.undo.log-serialization with Spring Boot) in the Java services on this database",
		ErrForeign, c.Serializer)
}
