package mysql

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// minStagedSize is the size, in bytes, of the smallest value that stageLongArgs moves into a session variable. No key
// is this long.
const minStagedSize = 4096

// checkRow refuses a row that a rollback could not write back within max_allowed_packet. That is the case if one value
// is too long even for a session variable, or if the statement is too long even without its values.
func (d *Dialect) checkRow(table *schema.Table, row image.Row) error {
	refuse := func(part string, size int) error {
		return sqlparse.Refuse(
			fmt.Sprintf("table %s: a rollback could not send the %d bytes of %s, because max_allowed_packet is %d",
				table.Name, size, part, d.maxPacket),
			"raise max_allowed_packet on the server, and open the data source again")
	}
	hasLongValue := false
	for _, f := range row {
		size := image.Size(f.Value)
		if size > d.maxPacket {
			return refuse("column "+f.Name, size)
		}
		hasLongValue = hasLongValue || size >= minStagedSize
	}
	if !hasLongValue {
		return nil
	}
	// The statement can be long, because its text spells out the numbers in JSON
	// documents. Measure the INSERT that would undo a DELETE of the row, and leave a
	// tenth of the packet as a margin.
	st, err := undo.Inverse(schema.MySQL, table, sqlparse.Delete, []image.Row{row})
	if len(st.SQL) > d.maxPacket*9/10 {
		return refuse("the statement for a row", len(st.SQL))
	}
	return err
}

// stageLongArgs moves the long arguments of a statement into session variables, if the statement might not fit into one
// packet. It returns the rewritten statement. release lists the assignments that free the variables afterwards.
func (d *Dialect) stageLongArgs(ctx context.Context, s dialect.Session, st dialect.Statement) (_ dialect.Statement, release []string, err error) {
	size := len(st.SQL)
	for _, arg := range st.Args {
		size += image.Size(arg)
	}
	if size <= d.maxPayload() {
		return st, nil, nil
	}

	// Copy the statement's text, and replace the placeholder of each long argument with a variable.
	var text strings.Builder
	var args []any
	nextArg := 0
	inQuotedName := false
	for _, b := range []byte(st.SQL) {
		if b == '`' {
			inQuotedName = !inQuotedName
		}
		if inQuotedName || b != '?' {
			text.WriteByte(b)
			continue
		}
		arg := st.Args[nextArg]
		variable := "@qiao_" + strconv.Itoa(nextArg)
		nextArg++
		if image.Size(arg) < minStagedSize {
			args = append(args, arg)
			text.WriteByte('?')
			continue
		}
		release = append(release, variable+" = NULL")
		if err := d.uploadVariable(ctx, s, variable, []byte(dialect.Text(arg))); err != nil {
			return st, release, err
		}
		if _, isText := arg.(string); isText {
			variable = "CONVERT(" + variable + " USING utf8mb4)"
		}
		text.WriteString(variable)
	}
	return dialect.Statement{SQL: text.String(), Args: args}, release, nil
}

// uploadVariable sets a session variable to value, in pieces that each fit into a packet.
func (d *Dialect) uploadVariable(ctx context.Context, s dialect.Session, variable string, value []byte) error {
	head := "x''"
	for piece := range slices.Chunk(value, d.maxPayload()) {
		if _, err := s.Exec(ctx, "SET "+variable+" = CONCAT("+head+", UNHEX(?))", hex.EncodeToString(piece)); err != nil {
			return err
		}
		head = variable
	}
	// Check the length, because CONCAT silently returns NULL if its result is too long.
	length, err := dialect.QueryText(ctx, s, "SELECT LENGTH("+variable+")")
	if err != nil {
		return err
	}
	if length != strconv.Itoa(len(value)) {
		return fmt.Errorf("the server does not take a value of %d bytes: raise max_allowed_packet", len(value))
	}
	return nil
}
