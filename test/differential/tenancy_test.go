package differential

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
)

// tenancy describes how a service on PostgreSQL keeps its tenants apart. The zero value means that there are no
// tenants.
type tenancy struct {
	// login is the service's database user, who owns no objects. It can switch to the roles <login>_0 and <login>_1.
	login string
	// schema contains the tables, and is not on the search path of the DSN. The schema public has different tables with
	// the same names.
	schema string
}

// createTenancy creates the roles and schemas for tenants, and returns the DSN with which the service connects.
func (w *world) createTenancy(dsn string) string {
	w.login = "u" + strings.ToLower(rand.Text()[:12]) // roles belong to the whole server
	named := strings.NewReplacer("USER", w.login, "ROLES", fmt.Sprintf("%s, %[1]s_0, %[1]s_1", w.login)).Replace
	w.must(w.subject.exec(named("CREATE ROLE USER_0; CREATE ROLE USER_1; CREATE ROLE USER LOGIN PASSWORD 'secret' IN ROLE USER_0, USER_1")))
	w.t.Cleanup(func() {
		w.apply([]string{named("DROP SCHEMA auth, tenant CASCADE; DROP OWNED BY ROLES")})
		w.must(w.subject.exec(named("DROP ROLE ROLES")))
	})
	w.apply([]string{named(`CREATE SCHEMA auth; CREATE SCHEMA tenant; GRANT USAGE ON SCHEMA auth, tenant TO PUBLIC;
		ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO ROLES; GRANT ALL ON src, tally TO ROLES;
		GRANT ALL ON undo_log TO USER; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER;
		CREATE FUNCTION auth.setting() RETURNS text LANGUAGE sql STABLE AS $$ SELECT current_setting('app.hidden', true) $$;
		CREATE FUNCTION auth.hidden() RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN NULLIF(auth.setting(), ''); END $$;
		CREATE TABLE auth.allowed AS SELECT generate_series(-20, 50) AS number; ALTER TABLE auth.allowed ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own ON auth.allowed USING (number <> auth.hidden())`)})
	if w.chance(50) {
		w.schema = "tenant"
		w.apply([]string{"SET search_path = tenant, public"})
	}
	u, err := url.Parse(dsn)
	w.must(err)
	u.User = url.UserPassword(w.login, "secret")
	return u.String()
}

// secure may give a table policies, under which a session without the right role or setting sees no row.
func (g *generator) secure(t *table) (ddl []string) {
	if g.schema != "" {
		ddl = append(ddl, "CREATE TABLE public."+t.name+" (LIKE "+t.name+" INCLUDING INDEXES)")
	}
	t.secured = g.login != "" && g.chance(60)
	if !t.secured {
		return ddl
	}
	ddl = append(ddl, "ALTER TABLE "+t.name+" ENABLE ROW LEVEL SECURITY", "CREATE POLICY own ON "+t.name+" USING ("+pick(g,
		"n::text <> NULLIF(current_setting('app.hidden', true), '')", "n <> auth.hidden()", "n IN (TABLE auth.allowed)",
		"current_user ~ '_0$' OR current_user ~ '_1$' AND n <> 1")+")")
	if g.chance(40) {
		ddl = append(ddl, "CREATE POLICY more ON "+t.name+" AS RESTRICTIVE FOR "+pick(g, "DELETE USING (current_user ~ '_0$')",
			"DELETE USING (n < 3)", "INSERT WITH CHECK (n <> 2)", "UPDATE USING (n <> 3) WITH CHECK (true)"))
	}
	return ddl
}

// newSession returns statements that choose a role, the rows that it sees, and the schema.
func (g *generator) newSession(local bool) (texts []string) {
	if g.login == "" {
		return nil
	}
	settings := [][2]string{{"role", fmt.Sprint(g.login, "_", g.IntN(2))}, {"app.hidden", fmt.Sprint(g.IntN(12))}}
	if g.schema != "" {
		settings = append(settings, [2]string{"search_path", g.schema + ", public"})
	}
	set := "SET "
	if local {
		set = "SET LOCAL "
	}
	for _, s := range settings {
		texts = append(texts, pick(g, set+s[0]+" = "+s[1], fmt.Sprintf("SELECT set_config('%s', '%s', %t)", s[0], s[1], local)))
	}
	return texts
}

// setSession changes the session of the pool's only connection, outside of the global transaction.
func (c *globalTx) setSession(texts ...string) {
	for _, text := range texts {
		c.log(text + ";")
		_, err := c.at.ExecContext(context.Background(), text)
		c.must(err)
		c.onTwin(text)
	}
}
