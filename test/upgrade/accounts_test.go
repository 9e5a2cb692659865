package upgrade

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// storedKeys describes the keys that addAccountsAndKeys has put into a store.
type storedKeys struct {
	// Token is the secret of an access token.
	Token string
	// XID is the transaction that was begun with the idempotency key.
	XID string
}

var sampleLogin = operator.Login{Name: "admin", Password: "a sample password"}

// openAccounts returns the accounts of a store. Their clock stands still, so that the sample's token never expires.
func openAccounts(store storage.Movable) *accounts.Accounts {
	return accounts.New(accounts.Config{
		Store: store, Logger: slog.New(slog.DiscardHandler), Idle: time.Hour, Longest: time.Hour,
		Clock: func() time.Time { return time.Date(2026, 12, 21, 8, 0, 0, 0, time.UTC) },
	})
}

// addAccountsAndKeys stores an account, an access token and an idempotency key, and describes them in file.
func addAccountsAndKeys(t *testing.T, store storage.Movable, file string) {
	t.Helper()
	all := openAccounts(store)
	account := operator.NewAccount{Name: sampleLogin.Name, Password: sampleLogin.Password, Role: operator.Administer}
	require.NoError(t, all.Add(t.Context(), accounts.By{Name: "sample"}, account))
	token, err := all.MakeToken(t.Context(), logIn(t, all), "", operator.NewToken{About: "monitoring", Role: operator.Read})
	require.NoError(t, err)
	begin := beginWithKey(t, store)
	require.NoError(t, store.Apply(t.Context(), begin))

	text, err := json.Marshal(storedKeys{Token: token.Secret, XID: begin.XID})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, append(text, '\n'), 0o644))
}

// checkAccountsAndKeys checks that everything that addAccountsAndKeys has stored is still in force.
func checkAccountsAndKeys(t *testing.T, store storage.Movable, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) { // The older samples have no accounts.
		return
	}
	require.NoError(t, err)
	var keys storedKeys
	require.NoError(t, json.Unmarshal(text, &keys))

	records, err := audit.List(t.Context(), store, "")
	require.NoError(t, err)
	require.Len(t, records, 2, "the audit records of the account and of the token")

	all := openAccounts(store)
	owner, err := all.Token(t.Context(), keys.Token)
	require.NoError(t, err)
	require.Equal(t, sampleLogin.Name, owner.Name)
	require.Equal(t, operator.Read, owner.Role)
	require.Equal(t, operator.Administer, logIn(t, all).Role)

	var claimed *storage.Claimed
	require.ErrorAs(t, store.Apply(t.Context(), beginWithKey(t, store)), &claimed)
	require.Equal(t, keys.XID, claimed.Earlier.XID)
}

func logIn(t *testing.T, all *accounts.Accounts) accounts.Person {
	t.Helper()
	session, err := all.Login(t.Context(), sampleLogin, "")
	require.NoError(t, err)
	person, err := all.Session(t.Context(), session, false /* active */)
	require.NoError(t, err)
	return person
}

// beginWithKey returns the Batch that begins a new transaction, always with the same idempotency key.
func beginWithKey(t *testing.T, store storage.Store) *storage.Batch {
	t.Helper()
	last, err := store.LastID(t.Context())
	require.NoError(t, err)
	global := &storage.Global{ID: last + 1, Status: protocol.StatusBegin, Name: "with a key", BeganAt: 1, TimeoutMillis: 60_000, DueAt: 60_001}
	claim := storage.Claim{Key: [16]byte{1}, Digest: [8]byte{2}, ExpiresAt: time.Unix(0, 0).Add(2 * century).UnixMilli()}
	global.Labels = global.Labels.With(storage.LabelClaim, claim.String())
	return &storage.Batch{XID: xid.New("127.0.0.1:18097", global.ID), At: 1, Global: global}
}
