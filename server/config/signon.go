package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/server/operator"
)

// SignOn is the OpenID Connect provider with which people log in.
type SignOn struct {
	// Issuer is its address; empty is none.
	Issuer string
	// ClientID and the content of ClientSecretFile are this server's at the provider.
	ClientID, ClientSecretFile string
	// URL is where browsers reach this server's console.
	URL string
	// Scopes are what the provider is asked for, with commas between.
	Scopes string
	// NameClaim has a person's name, RoleClaim what gives the roles.
	NameClaim, RoleClaim string
	// Read, Operate and Administer are the values of RoleClaim, with commas between, that give each role.
	Read, Operate, Administer string
}

func (s *SignOn) settings() []Setting {
	gives := "comma-separated values of sign-on.role-claim that give the role "
	return []Setting{
		{"sign-on.issuer", "issuer URL of the OpenID Connect provider for single sign-on; empty for none", text(&s.Issuer), nil},
		{"sign-on.client-id", "this server's client id at the provider", text(&s.ClientID), nil},
		{"sign-on.client-secret-file", "file with the client's secret; empty for a public client", text(&s.ClientSecretFile), nil},
		{"sign-on.url", "address at which browsers reach the console; the provider must allow /api/v2/session/signed-on below it as a redirect URI", text(&s.URL), nil},
		{"sign-on.scopes", "comma-separated scopes to ask the provider for", list(&s.Scopes), nil},
		{"sign-on.name-claim", "claim that holds the user's name", text(&s.NameClaim), nil},
		{"sign-on.role-claim", "claim, a string or a list, that determines the user's role; a.b means the claim b nested in a", text(&s.RoleClaim), nil},
		{"sign-on.read", gives + "read; * for every user of the provider", list(&s.Read), nil},
		{"sign-on.operate", gives + "operate", list(&s.Operate), nil},
		{"sign-on.administer", gives + "administer", list(&s.Administer), nil},
	}
}

// listed are the parts of a text with commas between.
func listed(text string) (all []string) {
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			all = append(all, part)
		}
	}
	return all
}

// Roles are the values of RoleClaim by the role that they give.
func (s *SignOn) Roles() map[operator.Role][]string {
	return map[operator.Role][]string{operator.Read: listed(s.Read), operator.Operate: listed(s.Operate), operator.Administer: listed(s.Administer)}
}

// ScopeList reads Scopes.
func (s *SignOn) ScopeList() []string { return listed(s.Scopes) }

// Return is where the provider sends browsers back to.
func (s *SignOn) Return() string { return strings.TrimSuffix(s.URL, "/") + "/api/v2/session/signed-on" }

func (s *SignOn) validate() error {
	if s.Issuer == "" {
		if s.ClientID != "" || s.URL != "" {
			return errors.New("sign-on.issuer is missing: it is the address of the OpenID Connect provider")
		}
		return nil
	}
	for key, address := range map[string]string{"sign-on.issuer": s.Issuer, "sign-on.url": s.URL} {
		if at, err := url.Parse(address); err != nil || at.Scheme != "https" && at.Scheme != "http" || at.Host == "" {
			return fmt.Errorf("%s %q: want an address such as https://login.example.org", key, address)
		}
	}
	switch {
	case s.ClientID == "":
		return errors.New("sign-on.client-id is missing: the OpenID Connect provider gives it to this server")
	case s.Read+s.Operate+s.Administer == "":
		return errors.New("sign-on.read, sign-on.operate and sign-on.administer are empty: nobody could log in; name the groups that have these roles")
	}
	return nil
}
