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

// errOtherDatabase is returned when the undo record is missing, but this service may be connected to a different
// database than phase one was. The coordinator retries the rollback until it reaches a service that would see the
// record.
var errOtherDatabase = errors.New("this service finds no undo record, but the branch may have run on another database of the same name; " +
	"start the service that registered the branch, and give different databases different ResourceIDs. " +
	"If its database is gone, or has no record of this XID in undo_log, stop the transaction's retries and then resolve the branch")

// Origin identifies the database server and the application that ran phase one of a branch. The coordinator stores it
// with the branch. It is needed because a resource id such as db:5432/app may refer to different databases in different
// services.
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

// branchData is the JSON form of an AT branch's application data.
type branchData struct {
	Origin *Origin `json:"qiao-origin"`
	// Guarded promises the coordinator that a Java service will either undo the record exactly or fail to read it (see
	// ext.Guarded). undo.Entry.GoOnly implements that guarantee.
	Guarded bool `json:"qiao-guarded"`
}

// ApplicationData encodes the origin for a branch's registration.
func (o Origin) ApplicationData() string {
	data, _ := json.Marshal(branchData{Origin: &o, Guarded: true}) // these types always encode
	return string(data)
}

// originOf returns the origin in a branch's application data, or nil if there is none.
func originOf(applicationData string) *Origin {
	var data branchData
	if json.Unmarshal([]byte(applicationData), &data) != nil {
		return nil
	}
	return data.Origin
}

// sameDatabase reports whether a service with origin o sees the data that a service with origin other has committed.
// That is the case if both use the same server.
//
// A different server may be a promoted replica, but nothing distinguishes a promoted replica from a copy. So it is
// accepted only for the branch's own application, and only if its data is not known to be unrelated.
func (o Origin) sameDatabase(other Origin) bool {
	if o.Server != "" && o.Server == other.Server {
		return true
	}
	unrelated := o.Lineage != "" && other.Lineage != "" && o.Lineage != other.Lineage
	return o.Application == other.Application && !unrelated
}

// wouldSeeRecord reports whether this service, whose origin is own, would see the undo record of a branch if it
// existed. Only then does a missing record prove that the branch has changed nothing. Branches from Java and from
// earlier releases have no origin, so for them the matching resource id has to suffice.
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
