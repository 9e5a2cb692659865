package rollback

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// errOtherDatabase keeps a rollback waiting for a service that would see its record.
var errOtherDatabase = errors.New("this service finds no undo record, but the branch may have run on another database of the same name; " +
	"start the service that registered the branch, and give different databases different ResourceIDs. " +
	"If its database is gone, or has no record of this XID in undo_log, stop the transaction's retries and then resolve the branch")

// Origin says where phase one of a branch ran. The coordinator keeps it with the branch, because a resource id such as
// db:5432/app may mean several databases.
type Origin struct {
	dialect.Fingerprint
	// Application is a hash of the application's id, so that its length and characters fit every store.
	Application string `json:"app,omitempty"`
}

// HashApplication returns the Origin.Application for an application's id.
func HashApplication(id string) string {
	sum := sha256.Sum256([]byte(id))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

type branchData struct {
	Origin *Origin `json:"qiao-origin"`
	// Guarded is read by ext.Guarded. undo.Entry.GoOnly keeps its promise.
	Guarded bool `json:"qiao-guarded"`
}

// ApplicationData encodes the origin for a branch's registration.
func (o Origin) ApplicationData() string {
	data, _ := json.Marshal(branchData{Origin: &o, Guarded: true}) // these types always encode
	return string(data)
}

// originOf decodes a branch's application data. It returns nil if that has no origin.
func originOf(applicationData string) *Origin {
	var data branchData
	if json.Unmarshal([]byte(applicationData), &data) != nil {
		return nil
	}
	return data.Origin
}

// sameDatabase reports whether a service of origin o sees what one of the other origin has committed. Nothing in a
// server distinguishes a promoted replica from a copy, so only the branch's own application may follow it to another
// server, and only if the data is not known to be unrelated.
func (o Origin) sameDatabase(other Origin) bool {
	if o.Server != "" && o.Server == other.Server {
		return true
	}
	unrelated := o.Lineage != "" && other.Lineage != "" && o.Lineage != other.Lineage
	return o.Application == other.Application && !unrelated
}

// wouldSeeRecord reports whether a missing record proves that a branch has changed nothing. Branches of Java and of
// earlier releases have no origin, so the resource id alone speaks for them.
func (r *Runner) wouldSeeRecord(ctx context.Context, own Origin, branch *Origin) (bool, error) {
	if branch == nil || own.sameDatabase(*branch) {
		return true, nil
	}
	// The server may have been restarted or replaced since this service opened it.
	err := r.pool.Do(ctx, func(s *sidepool.Session) error {
		own.Fingerprint = r.dialect.Fingerprint(ctx, s)
		return nil
	})
	return own.Server != "" && own.sameDatabase(*branch), err
}
