//go:build linux

package dubbojava

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the seed of the first generated purchase; the next ones count up from it")
	purchases = flag.Uint64("purchases", 200, "how many purchases to generate")
)

const (
	// These environment variables pass settings to the test process in the network namespace: the class path without
	// the starter, and the command-line flags.
	seataAloneVariable = "QIAO_TEST_DUBBO_SEATA_ALONE"
	flagsVariable      = "QIAO_TEST_DUBBO_FLAGS"
)

// seataAlone is a second Java service, which differs from the first only in that it lacks the starter.
var seataAlone = serviceAt("http://127.0.0.1:8081", map[string]int{"dubbo": 20882, "tri": 50053})

// Adding the starter must never make the data inconsistent in a case where it is consistent with Seata alone. Each
// generated purchase runs on both Java services at the same time, so that both runs have the same load.
func TestStarterIsNoWorseThanSeataAlone(t *testing.T) {
	if !testenv.InNamespace() {
		if !*long {
			testenv.LeftTo(t, "make starter")
		}
		testenv.NeedJava(t)
		classpath, err := javapeer.Compile("plans", "plans/src")
		require.NoError(t, err)
		startWithStarter(t, seataStarter, seataAloneVariable+"="+classpath,
			fmt.Sprintf("%s=-seed=%d -purchases=%d", flagsVariable, *firstSeed, *purchases),
			// Each lock conflict would log a stack trace, and a failed test prints the log.
			"LOGGING_LEVEL_ORG_APACHE=off", "LOGGING_LEVEL_ORG_APACHE_SEATA=off")
		return
	}
	require.NoError(t, flag.CommandLine.Parse(strings.Fields(os.Getenv(flagsVariable))))
	s := startWithStarter(t, seataStarter)
	s.startJava(t, os.Getenv(seataAloneVariable), seataAlone, "-Dseata.application-id=plans-seata-alone")
	shop := s.openShop(t)
	shop.warmUp(t, firstJava)
	shop.warmUp(t, seataAlone)

	var all []purchase
	for i := range *purchases {
		all = append(all, generatePurchase(*firstSeed+i, s.by))
	}
	var alone, starter tally
	var suspects []*suspect
	for _, p := range shop.playPairs(t, all, 4) {
		alone.add(p.alone)
		starter.add(p.starter)
		if p.alone.booksAreRight() && !p.starter.booksAreRight() {
			suspects = append(suspects, &suspect{example: p})
		}
	}
	t.Logf("of %d purchases, with Seata alone %+v, and with the starter %+v; %d were wrong only with the starter", len(all), alone, starter, len(suspects))
	shop.replay(t, suspects)

	if len(all) >= 100 { // In a small sample, all purchases may have the same result.
		assert.Positive(t, alone.Wrong, "Seata alone has made no mistake, so the purchases are too harmless")
		assert.Greater(t, starter.Succeeded, len(all)/10, "a starter that fails every purchase would also keep the books right")
	}
}

// tally counts the results of purchases. Wrong counts the purchases that left inconsistent data. Succeeded and Failed
// count the rest.
type tally struct{ Succeeded, Failed, Wrong int }

func (c *tally) add(tr *trial) {
	switch {
	case !tr.booksAreRight():
		c.Wrong++
	case tr.err == nil:
		c.Succeeded++
	default:
		c.Failed++
	}
}

// pair holds two simultaneous runs of one purchase: with Seata alone, and with the starter.
type pair struct{ alone, starter *trial }

func (s *shop) playPairs(t *testing.T, all []purchase, concurrentPairs int) (pairs []pair) {
	var trials []*trial
	for _, p := range all {
		both := pair{s.prepare(t, p, seataAlone), s.prepare(t, p, firstJava)}
		pairs = append(pairs, both)
		trials = append(trials, both.alone, both.starter)
	}
	s.playAll(t, trials, 2*concurrentPairs)
	return pairs
}

// suspect is a purchase that left inconsistent data only with the starter.
type suspect struct {
	example pair
	// alone and starter count the results of its replays.
	alone, starter tally
}

// replay repeats the suspects, to distinguish bugs of the starter from chance. Work that ends close to a timeout leaves
// inconsistent data at random, with or without the starter. So a suspect fails the test only if, in 10 replays, the
// starter has at least 7 more wrong results than Seata alone. If both are equally likely to be wrong, that happens to
// at most one suspect in 750.
func (s *shop) replay(t *testing.T, suspects []*suspect) {
	const replays, failingLead = 10, 7
	for played := 1; len(suspects) > 0; played++ {
		var all []purchase
		for _, c := range suspects {
			all = append(all, c.example.starter.purchase)
		}
		var undecided []*suspect
		for i, p := range s.playPairs(t, all, 3) {
			c := suspects[i]
			c.alone.add(p.alone)
			c.starter.add(p.starter)
			switch lead := c.starter.Wrong - c.alone.Wrong; {
			case lead >= failingLead:
				t.Errorf("the starter makes the books wrong: %s", c.describe(played))
			case lead+replays-played < failingLead:
				t.Logf("not reproduced: %s", c.describe(played))
			default:
				undecided = append(undecided, c)
			}
		}
		suspects = undecided
	}
}

func (c *suspect) describe(replays int) string {
	tr := c.example.starter
	return fmt.Sprintf("%s\nplan: %s\nin %d replays, the books were wrong %d times with the starter and %d times without it\n"+
		"at first, with the starter it %s\nand with Seata alone it %s",
		tr.name, describe(tr.plan), replays, c.starter.Wrong, c.alone.Wrong, tr, c.example.alone)
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// generatePurchase returns the purchase for a seed. To run only that purchase, pass the flags -seed and -purchases=1.
func generatePurchase(seed uint64, by initiators) purchase {
	r := rand.New(rand.NewPCG(seed, 0))
	// The hold times lie below and above each of these limits: Seata's polling time, the lock queue's wait limit, and
	// the first and second timeout.
	millis := pick(r, 100, 400, 400, 700, 1500, 2500) * (85 + r.IntN(31)) / 100
	p := purchase{hold: time.Duration(millis) * time.Millisecond, holderRollsBack: r.IntN(3) == 0}
	initiator := pick(r, "Java", "Java", "Java", "a Dubbo provider", "a Dubbo provider", "Go", "Go", "Go, checked")
	p.manager = map[string]*tm.Manager{"Go": by.unchecked, "Go, checked": by.checked}[initiator]
	p.name = fmt.Sprintf("seed %d, begun by %s, held for %v (the holder rolls back: %t)", seed, initiator, p.hold, p.holderRollsBack)
	p.steps = func(at site) []step {
		g := treeGenerator{rand.New(rand.NewPCG(seed, 1)), at}
		depth := pick(g.Rand, 1, 1, 2, 2, 3)
		for {
			steps := g.tree(initiator, depth)
			if _, ok := workInTime(steps); ok {
				return steps
			}
		}
	}
	return p
}

// workInTime returns how long the steps work if the row is free, and whether every call then replies in time.
//
// The comparison skips trees in which a call is too slow even without contention, because such a call writes twice with
// any client. Seata alone then keeps the data consistent only if it happens to fail first. A client that lets more
// purchases succeed cannot match that.
func workInTime(steps []step) (total time.Duration, ok bool) {
	const overhead = 100 * time.Millisecond
	for _, s := range steps {
		inner, ok := workInTime(parsePlan(s.Plan))
		if !ok || s.Op == "CALL" && inner+overhead > timeoutOf(s) {
			return 0, false
		}
		total += inner
		if s.Op == "WORK" {
			total += time.Duration(s.Millis) * time.Millisecond
		}
	}
	return total, true
}

// timeoutOf returns the timeout of a generated call.
func timeoutOf(s step) time.Duration {
	const tripleTimeout = 3 * time.Second
	switch {
	case s.Millis > 0:
		return time.Duration(s.Millis) * time.Millisecond
	case !s.Impatient:
		return patience
	case strings.HasPrefix(s.At, "tri:") && !strings.HasSuffix(s.At, oneSecond):
		return tripleTimeout
	}
	return dubboTimeout
}

// treeGenerator generates the steps of a purchase. Its choices do not depend on the site.
type treeGenerator struct {
	*rand.Rand
	at site
}

func (g treeGenerator) tree(initiator string, depth int) []step {
	java := g.at.java
	switch initiator {
	case "Java":
		return []step{call(java.web, begin(g.handler(true, depth)...))}
	case "a Dubbo provider": // the call to the provider is the first level
		provider := pick(g.Rand, java.dubbo, java.dubbo, java.triple, java.triple+oneSecond)
		return []step{call(java.web, impatient(call(provider, begin(g.handler(true, depth-1)...))))}
	}
	return g.handler(false, depth)
}

// handler returns the steps of a service that is depth calls away from the debit.
func (g treeGenerator) handler(java bool, depth int) []step {
	if depth == 0 {
		debit := g.at.debit
		if java {
			debit.Load = pick(g.Rand, "", "", "here", "elsewhere")
		}
		steps := slices.Concat(g.sideStep(java), g.work(0, 0, 0, 200, 600), []step{debit}, g.work(0, 200, 450, 700))
		if g.IntN(2) == 0 {
			return []step{local(steps...)}
		}
		return steps
	}
	steps := slices.Concat(g.sideStep(java), g.work(0, 0, 0, 0, 200), []step{g.call(java, depth-1)}, g.work(0, 0, 0, 200, 600))
	if g.IntN(5) == 0 {
		return []step{local(steps...)}
	}
	return steps
}

// sideStep sometimes returns a write that does not wait, so that an attempt already has a branch when it needs the row.
// In Java the write may be in a further service.
func (g treeGenerator) sideStep(java bool) []step {
	switch choice := g.IntN(10); {
	case choice == 0:
		return []step{g.at.sell}
	case choice == 1 && java:
		return []step{impatient(call(g.at.java.dubbo, g.at.sell))}
	}
	return nil
}

func (g treeGenerator) work(millis ...time.Duration) []step {
	if d := pick(g.Rand, millis...); d > 0 {
		return []step{work(d * time.Millisecond)}
	}
	return nil
}

// call returns a call with a short timeout, or occasionally a patient call. In Java, Dubbo and Triple retry
// automatically.
func (g treeGenerator) call(fromJava bool, depth int) step {
	toJava := !fromJava || g.IntN(4) > 0
	to := g.at.golang
	if toJava {
		to = g.at.java
	}
	addresses := []string{to.dubbo, to.triple, to.web}
	if fromJava {
		addresses = append(addresses, to.dubbo, to.triple+oneSecond, "opaque+"+to.web, "feign+"+to.web, "retryingfeign+"+to.web)
	}
	s := call(pick(g.Rand, addresses...), g.handler(toJava, depth)...)
	switch {
	case g.IntN(6) == 0:
		return s
	case fromJava:
		s = impatient(s)
	default:
		s = within(time.Second, s)
	}

	retriesItself := strings.HasPrefix(s.At, "retryingfeign+") || fromJava && !strings.HasSuffix(s.At, to.web)
	if retriesItself {
		return s
	}
	// The application gives up, repeats the call, or sells the same number of items from another source.
	return pick(g.Rand, s, orElse(s, s), orElse(s, slices.Repeat([]step{g.at.sell}, countItems([]step{s}))...))
}
