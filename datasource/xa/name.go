package xa

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// formatID marks Seata's branches among all the prepared transactions of a
// database (org.apache.seata.rm.datasource.xa.XABranchXid).
const formatID = 9752

// maxGTRID is XA's limit on the length of a global transaction id, in bytes.
const maxGTRID = 64

// branchName identifies a branch in the database by its XID and branch id. It is encoded exactly as in Java, so that Java and
// Go resource managers can finish each other's branches.
type branchName struct {
	xid string
	id  int64
}

// qualifier returns XA's branch qualifier, such as "-42" for branch 42.
func (n branchName) qualifier() string { return "-" + strconv.FormatInt(n.id, 10) }

func (n branchName) check() error {
	if len(n.xid) == 0 || len(n.xid) > maxGTRID {
		return fmt.Errorf("the XID %q has %d bytes: XA takes 1 to %d", n.xid, len(n.xid), maxGTRID)
	}
	return nil
}

// text returns the name as it is written in SQL statements of dialect d.
func (n branchName) text(d schema.Dialect) string {
	if d == schema.PostgreSQL {
		return "'" + n.gid() + "'"
	}
	text := hex.AppendEncode(append(make([]byte, 0, 256), "X'"...), []byte(n.xid))
	text = hex.AppendEncode(append(text, "',X'"...), []byte(n.qualifier()))
	return string(strconv.AppendInt(append(text, "',"...), formatID, 10))
}

// gid returns the PostgreSQL transaction identifier of the branch, in the format of pgjdbc
// (org.postgresql.xa.RecoveredXid).
func (n branchName) gid() string {
	gid := strconv.AppendInt(make([]byte, 0, 128), formatID, 10)
	gid = base64.StdEncoding.AppendEncode(append(gid, '_'), []byte(n.xid))
	gid = base64.StdEncoding.AppendEncode(append(gid, '_'), []byte(n.qualifier()))
	return string(gid)
}

// nameOfGID parses the format that gid returns. ok is false for other prepared transactions.
func nameOfGID(gid string) (n branchName, ok bool) {
	parts := strings.Split(gid, "_")
	if len(parts) != 3 || parts[0] != strconv.Itoa(formatID) {
		return branchName{}, false
	}
	xid, err := base64.StdEncoding.DecodeString(parts[1])
	if err != nil {
		return branchName{}, false
	}
	qualifier, err := base64.StdEncoding.DecodeString(parts[2])
	if err != nil {
		return branchName{}, false
	}
	return nameOf(string(xid), string(qualifier))
}

// nameOf builds a name from the XID and the branch qualifier that the database lists. ok is false if they do not have
// Seata's format.
func nameOf(xid, qualifier string) (n branchName, ok bool) {
	digits, found := strings.CutPrefix(qualifier, "-")
	id, err := strconv.ParseInt(digits, 10, 64)
	if !found || err != nil || xid == "" {
		return branchName{}, false
	}
	return branchName{xid, id}, true
}
