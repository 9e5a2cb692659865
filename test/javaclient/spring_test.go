//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// banks is a bank in Go and a bank that is a Spring Boot service with Seata's starters. Each has its own database, and
// they call each other over HTTP.
type banks struct {
	app *client.Client
	// db is the Go bank's data source for global transactions.
	db *sql.DB
	// plain and plainSpring access the databases of the Go bank and the Spring bank outside of global transactions.
	plain, plainSpring *sql.DB
	// url is the address of the Go bank, and spring is the address of the Spring bank.
	url, spring string
	web         *http.Client
	// seen maps the XID of each transaction so far to its expected final status.
	seen map[string]protocol.GlobalStatus
}

// noXID is the XID that a bank reports when it is outside of any transaction.
const noXID = "null"

// All subtests share one JVM, because Spring takes seconds to start.
func TestSpringBootService(t *testing.T) {
	t.Parallel()
	b := startBanks(t)
	total := b.total(t)
	for _, via := range []string{"rest", "feign"} {
		t.Run("begun by Spring over "+via, func(t *testing.T) { b.testBegunBySpring(t, via) })
	}
	t.Run("begun by Go", b.testBegunByGo)
	t.Run("from Go through Spring to Go", b.testThroughSpringToGo)
	t.Run("outside of a transaction", b.testOutside)

	assert.Equal(t, total, b.total(t), "money is neither made nor lost")
	for x, want := range b.seen {
		assert.Eventually(t, func() bool {
			status, err := b.app.TM().Status(t.Context(), x)
			return err == nil && status == want
		}, patience, 20*time.Millisecond, "%s ends as %s", x, want)
	}
	assert.Len(t, b.seen, 11)
	b.awaitSettled(t)
}

// awaitSettled waits until no undo record is left. Java's worker that deletes the records after a commit can win a
// deadlock against a rollback. That rollback is then repeated later, so its caller may not yet find the rows restored.
func (b *banks) awaitSettled(t *testing.T) {
	t.Helper()
	assert.Eventually(t, func() bool { return undoRows(t, b.plain)+undoRows(t, b.plainSpring) == 0 },
		patience, 50*time.Millisecond, "no undo record is left")
}

func startBanks(t *testing.T) *banks {
	testenv.NeedJava(t)
	classpath, err := javapeer.Compile("spring", "spring/src/main/java")
	require.NoError(t, err)
	tc := testenv.Qiao(t)
	b := &banks{web: &http.Client{Transport: &qiaohttp.Transport{}}, seen: map[string]protocol.GlobalStatus{}}
	dsn := testenv.MariaDB(t)
	_, b.plain = database(t, dsn)
	b.app, err = client.Open(t.Context(), client.Config{Addresses: []string{tc.Address()}, ApplicationID: "go-bank"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, b.app.Close(context.Background())) })
	inner, err := (&mysql.MySQLDriver{}).OpenConnector(dsn)
	require.NoError(t, err)
	connector, err := datasource.Wrap(t.Context(), b.app.RM(), inner, datasource.Config{DSN: dsn, Dialect: datasource.MySQL})
	require.NoError(t, err)
	b.db = sql.OpenDB(connector)
	t.Cleanup(func() { assert.NoError(t, b.db.Close()) })
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(b.add), qiaohttp.Config{}))
	t.Cleanup(server.Close)
	b.url = server.URL

	var jdbc string
	jdbc, b.plainSpring = database(t, testenv.MariaDB(t))
	java := javapeer.Launch(t, javapeer.Program{Classpath: classpath, Main: "qiao.spring.Service", Options: []string{
		"-Dspring.datasource.url=" + jdbc, "-Dseata.service.grouplist.default=" + tc.Address(),
	}})
	b.spring = fmt.Sprintf("http://127.0.0.1:%d", java.Ready.Port)
	return b
}

// add is the Go bank's HTTP handler. It adds money in the caller's transaction, or locally if the caller has none. It
// replies with the XID, as the Spring bank does.
func (b *banks) add(w http.ResponseWriter, r *http.Request) {
	result, err := b.db.ExecContext(datasource.AllowLocal(r.Context()), "UPDATE account SET money = money + ? WHERE owner = ?",
		r.FormValue("money"), r.FormValue("owner"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	n, err := result.RowsAffected()
	if n != 1 {
		err = errors.Join(err, fmt.Errorf("no account of %s", r.FormValue("owner")))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	x := xid.FromContext(r.Context())
	if x == "" {
		x = noXID
	}
	fmt.Fprint(w, x)
}

// call sends a request to a bank, and returns the reply's body. A failure reply is also returned as a *refusal.
func (b *banks) call(ctx context.Context, address string, arguments url.Values) (string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address+"?"+arguments.Encode(), nil)
	if err != nil {
		return "", err
	}
	response, err := b.web.Do(r)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(response.Body)
	err = errors.Join(err, response.Body.Close())
	if err != nil {
		return string(body), err
	}
	if response.StatusCode != http.StatusOK {
		return string(body), &refusal{string(body)}
	}
	return string(body), nil
}

// refusal is the error for a bank's failure reply.
type refusal struct{ text string }

func (r *refusal) Error() string { return "the bank failed: " + r.text }

func moving(owner string, money int, extra ...string) url.Values {
	v := url.Values{"owner": {owner}, "money": {fmt.Sprint(money)}}
	for i := 0; i < len(extra); i += 2 {
		v.Set(extra[i], extra[i+1])
	}
	return v
}

func (b *banks) total(t *testing.T) (sum int) {
	for _, db := range []*sql.DB{b.plain, b.plainSpring} {
		for _, money := range accounts(t, db) {
			sum += money
		}
	}
	return sum
}

// oneXID checks that text ends with the same XID twice, once from each bank, and returns that XID.
func oneXID(t *testing.T, text string) string {
	t.Helper()
	words := strings.Fields(text)
	require.GreaterOrEqual(t, len(words), 2, text)
	mine := words[len(words)-2]
	theirs := words[len(words)-1]
	assert.Equal(t, mine, theirs, "both banks are in one transaction")
	_, _, err := xid.Parse(mine)
	require.NoError(t, err, text)
	return mine
}

// In testBegunBySpring, an annotated method of a Spring bean begins a transaction, and moves money to the Go bank.
func (b *banks) testBegunBySpring(t *testing.T, via string) {
	here := accounts(t, b.plain)["ann"]
	there := accounts(t, b.plainSpring)["ann"]
	move := func(owner, fail string) (string, error) {
		return b.call(t.Context(), b.spring+"/move", moving(owner, 10, "bank", b.url, "via", via, "fail", fail))
	}
	_, err := move("ann", "true")
	var refused *refusal
	require.ErrorAs(t, err, &refused, "the business failed")
	b.seen[oneXID(t, refused.text)] = protocol.StatusRollbacked
	assert.Equal(t, here, accounts(t, b.plain)["ann"])
	assert.Equal(t, there, accounts(t, b.plainSpring)["ann"])

	_, err = b.plainSpring.Exec("INSERT INTO account (owner, money) VALUES ('spring', 100)")
	require.NoError(t, err)
	_, err = move("spring", "false")
	require.ErrorAs(t, err, &refused, "no such account in the Go bank")
	assert.Contains(t, refused.text, "no account of spring")
	assert.Equal(t, 100, accounts(t, b.plainSpring)["spring"], "what the bean did before is rolled back")
	_, err = b.plainSpring.Exec("DELETE FROM account WHERE owner = 'spring'")
	require.NoError(t, err)

	answer, err := move("ann", "false")
	require.NoError(t, err)
	b.seen[oneXID(t, answer)] = protocol.StatusCommitted
	assert.Equal(t, here+10, accounts(t, b.plain)["ann"])
	assert.Equal(t, there-10, accounts(t, b.plainSpring)["ann"])
	b.awaitSettled(t)
}

// transfer begins a transaction in Go, debits the Go bank, and calls Spring for the rest of the transfer.
func (b *banks) transfer(t *testing.T, path string, arguments url.Values, end error) (answer string, err error) {
	err = runInGo(t, b.app, "go-transfer", func(ctx context.Context) error {
		mine, err := b.call(ctx, b.url, moving("bob", -10))
		if err != nil {
			return err
		}
		theirs, err := b.call(ctx, b.spring+path, arguments)
		answer = mine + " " + theirs
		b.seen[mine] = protocol.StatusCommitted
		if err != nil || end != nil {
			b.seen[mine] = protocol.StatusRollbacked
		}
		return errors.Join(err, end)
	})
	return answer, err
}

func (b *banks) testBegunByGo(t *testing.T) {
	here := accounts(t, b.plain)["bob"]
	there := accounts(t, b.plainSpring)["bob"]
	answer, err := b.transfer(t, "/add", moving("bob", 10), errNoDeal)
	require.ErrorIs(t, err, errNoDeal)
	oneXID(t, answer)
	assert.Equal(t, here, accounts(t, b.plain)["bob"])
	assert.Equal(t, there, accounts(t, b.plainSpring)["bob"])

	var refused *refusal
	_, err = b.transfer(t, "/add", moving("nobody", 10), nil)
	require.ErrorAs(t, err, &refused, "Spring's branch fails")
	assert.Equal(t, here, accounts(t, b.plain)["bob"])

	answer, err = b.transfer(t, "/add", moving("bob", 10), nil)
	require.NoError(t, err)
	oneXID(t, answer)
	assert.Equal(t, here-10, accounts(t, b.plain)["bob"])
	assert.Equal(t, there+10, accounts(t, b.plainSpring)["bob"])
	b.awaitSettled(t)
}

// testThroughSpringToGo checks that Spring's annotated method joins a transaction that Go began, and propagates it back
// to Go. The money goes from bob to ann at the Spring bank, and then to ann at the Go bank.
func (b *banks) testThroughSpringToGo(t *testing.T) {
	for _, via := range []string{"rest", "feign"} {
		before := accounts(t, b.plain)
		through := func(fail string, end error) (string, error) {
			return b.transfer(t, "/move", moving("ann", 10, "bank", b.url, "via", via, "fail", fail), end)
		}
		_, err := through("false", errNoDeal)
		require.ErrorIs(t, err, errNoDeal)
		assert.Equal(t, before, accounts(t, b.plain), "Spring did not commit what it had not begun")
		if via == "rest" {
			_, err = through("true", nil)
			var refused *refusal
			require.ErrorAs(t, err, &refused)
			assert.Equal(t, before, accounts(t, b.plain))
			continue
		}
		answer, err := through("false", nil)
		require.NoError(t, err)
		assert.Equal(t, oneXID(t, answer), strings.Fields(answer)[0])
		assert.Equal(t, before["ann"]+10, accounts(t, b.plain)["ann"])
		_, err = b.plainSpring.Exec("UPDATE account SET money = money + 10 WHERE owner = 'ann'") // the amount that bob has paid
		require.NoError(t, err)
	}
}

// testOutside checks that, after the other subtests, no thread of either bank is still bound to a transaction.
func (b *banks) testOutside(t *testing.T) {
	for address, money := range map[string]int{b.url: 1, b.spring + "/add": -1} {
		answer, err := b.call(t.Context(), address, moving("ann", money))
		require.NoError(t, err)
		assert.Equal(t, noXID, answer)
	}
	for range 32 { // Tomcat uses its threads in turn
		response, err := http.Get(b.spring + "/xid")
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, errors.Join(err, response.Body.Close()))
		require.Equal(t, noXID, string(body))
	}
}
