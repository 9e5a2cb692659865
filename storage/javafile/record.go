package javafile

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/qiao-tx/qiao/protocol"
)

// ErrDamaged is returned for data that a Java coordinator cannot have written. The error's message gives the location.
var ErrDamaged = errors.New("damaged record")

// operation is the type of a record (Java: TransactionStoreManager.LogOperation).
type operation byte

const (
	addGlobal operation = iota + 1
	updateGlobal
	removeGlobal
	addBranch
	updateBranch
	removeBranch
)

// record is one decoded record of the file store. The field global is set for the operations on a global transaction,
// and branch for the operations from addBranch on.
type record struct {
	operation
	id     int64 // the transaction's id
	xid    string
	global globalRecord
	branch branchRecord
}

type globalRecord struct {
	timeoutMillis            int32
	application, group, name string
	beganAt                  int64
	status                   protocol.GlobalStatus
}

type branchRecord struct {
	id                      int64
	resource, lockKey       string
	client, applicationData string
	kind                    protocol.BranchType
	status                  protocol.BranchStatus
}

// decode decodes the body of a record, whose last byte is the operation. body must hold exactly one record. An error
// wraps ErrDamaged.
func decode(body []byte) (*record, error) {
	if len(body) == 0 {
		return nil, fmt.Errorf("%w: it is empty", ErrDamaged)
	}
	r := &record{operation: operation(body[len(body)-1])}
	d := &decoder{data: body[:len(body)-1], lockKeyCap: maxLockKey}
	switch r.operation {
	case addGlobal, updateGlobal, removeGlobal:
		d.global(r)
	case addBranch, updateBranch, removeBranch:
		d.branch(r)
	default:
		return nil, fmt.Errorf("%w: Seata has no operation %d", ErrDamaged, body[len(body)-1])
	}
	if d.err != nil {
		return r, d.err
	}

	lacksTransaction := r.id <= 0 || r.xid == ""
	lacksBranch := r.operation >= addBranch && r.branch.id <= 0
	if lacksTransaction || lacksBranch {
		d.fail("it names no transaction or no branch")
	} else if len(d.data) > 0 {
		d.fail(fmt.Sprintf("%d bytes are left over", len(d.data)))
	}
	return r, d.err
}

// decoder reads big-endian numbers and length-prefixed strings. After the first error, it returns zero values.
type decoder struct {
	data   []byte
	offset int
	err    error
	// lockKeyCap limits the size of a compressed lock key after decompression, in bytes.
	lockKeyCap int
}

func (d *decoder) fail(problem string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s, at byte %d of the record", ErrDamaged, problem, d.offset)
	}
}

func (d *decoder) take(n int) []byte {
	if d.err != nil {
		return nil
	}
	if n > len(d.data) {
		d.fail("it ends too early")
		return nil
	}
	taken := d.data[:n]
	d.data = d.data[n:]
	d.offset += n
	return taken
}

func (d *decoder) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) int32() int32 {
	if b := d.take(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (d *decoder) int64() int64 {
	if b := d.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// shortString reads a string with a two-byte length.
func (d *decoder) shortString() string {
	if b := d.take(2); b != nil {
		return d.text(int(int16(binary.BigEndian.Uint16(b))))
	}
	return ""
}

// longString reads a string with a four-byte length.
func (d *decoder) longString() string { return d.text(int(d.int32())) }

func (d *decoder) text(n int) string {
	if n < 0 {
		d.fail("a text has a negative length")
		return ""
	}
	return string(d.take(n))
}

func (d *decoder) global(r *record) {
	g := &r.global
	r.id = d.int64()
	g.timeoutMillis = d.int32()
	g.application = d.shortString()
	g.group = d.shortString()
	g.name = d.shortString()
	r.xid = d.longString()
	d.longString() // applicationData, which is not used
	g.beganAt = d.int64()
	g.status = protocol.GlobalStatus(d.byte())
	if g.status < 0 || g.status > protocol.StatusStopRollbackOrRollbackRetry {
		d.fail(fmt.Sprintf("Seata has no status %d of a global transaction", g.status))
	}
}

func (d *decoder) branch(r *record) {
	b := &r.branch
	r.id = d.int64()
	b.id = d.int64()
	b.resource = d.longString()
	b.lockKey = d.lockKey()
	b.client = d.shortString()
	b.applicationData = d.longString()
	r.xid = d.longString()
	b.kind = protocol.BranchType(d.byte())
	if b.kind < 0 || b.kind > protocol.TypeSagaAnnotation {
		d.fail(fmt.Sprintf("Seata has no branch type %d", b.kind))
	}
	b.status = protocol.BranchStatus(d.byte())
	if b.status < 0 || b.status > protocol.BranchPhaseOnePrepareFailed {
		d.fail(fmt.Sprintf("Seata has no status %d of a branch", b.status))
	}
	if len(d.data) > 0 {
		d.byte() // the lock status (whether the branch is rolling back), since Seata 1.6
	}
}

// maxLockKey limits the size of a decompressed lock key. It allows for several million rows.
const maxLockKey = 64 << 20

// lockKey reads a lock key, which Java compresses when the record gets too long.
func (d *decoder) lockKey() string {
	text := d.longString()
	isGzip := len(text) >= 3 && text[0] == 0x1f && text[1] == 0x8b // gzip's magic number
	if !isGzip {
		return text
	}
	zip, err := gzip.NewReader(bytes.NewReader([]byte(text)))
	if err != nil {
		d.fail("the lock key: " + err.Error())
		return ""
	}
	plain, err := io.ReadAll(io.LimitReader(zip, int64(d.lockKeyCap)+1)) // One more byte reveals a key that is too long.
	switch {
	case err != nil:
		d.fail("the lock key: " + err.Error())
	case len(plain) > d.lockKeyCap:
		d.fail(fmt.Sprintf("the lock key has more than %d bytes", d.lockKeyCap))
	}
	return string(plain)
}
