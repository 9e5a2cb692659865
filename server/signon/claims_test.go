package signon

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

func withGroups(t *testing.T, at *provider) Config {
	file := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(file, []byte(secret), 0o600))
	return Config{
		Issuer: at.URL, ClientID: "qiao", SecretFile: file, Return: "https://tc.example/return", Scopes: []string{"openid"},
		RoleClaim: "groups", Roles: map[operator.Role][]string{operator.Read: {"*"}, operator.Administer: {"dba"}},
	}
}

func TestWhereTheRoleClaimIs(t *testing.T) {
	at := newProvider(t)
	dba := func(subject string) map[string]any {
		return map[string]any{"iss": at.URL, "sub": subject, "aud": "account", "exp": time.Now().Add(time.Hour).Unix(), "groups": "dba"}
	}
	overage := map[string]any{
		"_claim_names":   map[string]any{"groups": "src1"},
		"_claim_sources": map[string]any{"src1": map[string]any{"endpoint": at.URL + "/groups"}},
	}
	const absent = "sent no claim"
	for name, test := range map[string]struct {
		id       map[string]any
		access   string
		userInfo any
		role     operator.Role
		warning  string
	}{
		"in the access token":  {access: at.sign(dba("u1")), role: operator.Administer},
		"in UserInfo":          {userInfo: dba("u1"), role: operator.Administer},
		"the ID token decides": {id: map[string]any{"groups": []string{}}, userInfo: dba("u1")},
		"of another user":      {access: at.sign(dba("u2")), userInfo: dba("u2"), warning: absent},
		"wrongly signed":       {access: at.sign(dba("u1")) + "AAAA", warning: absent},
		"UserInfo fails":       {warning: "UserInfo failed"},
		"too many groups":      {id: overage, warning: "app roles"},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			cfg := withGroups(t, at)
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			at.access = cmp.Or(test.access, "opaque")
			at.userInfo = test.userInfo
			address, kept, err := New(cfg).Begin(t.Context())
			require.NoError(t, err)
			_, role, err := New(cfg).End(t.Context(), kept, at.agree(t, address, test.id))
			require.NoError(t, err)
			require.Equal(t, cmp.Or(test.role, operator.Read), role)
			require.Contains(t, log.String(), test.warning)
			require.Equal(t, test.warning == "", log.Len() == 0)
		})
	}
}

func TestTheRoleScopeIsDroppedIfRefused(t *testing.T) {
	at := newProvider(t)
	cfg := withGroups(t, at)
	cfg.AddRoleScope = true
	p := New(cfg)
	refuse := func(address, kept string) error {
		query := at.agree(t, address, nil)
		query.Set("error", "invalid_scope")
		_, _, err := p.End(t.Context(), kept, query)
		return err
	}
	address, kept, err := p.Begin(t.Context())
	require.NoError(t, err)
	require.Contains(t, address, "scope=openid+groups&")

	var again retryError
	require.ErrorAs(t, refuse(address, kept), &again)
	address, kept = again.Retry()
	require.Contains(t, address, "scope=openid&")
	require.ErrorContains(t, refuse(address, kept), "invalid_scope", "there is one retry")
	_, _, err = p.End(t.Context(), kept, at.agree(t, address, nil))
	require.NoError(t, err)
}
