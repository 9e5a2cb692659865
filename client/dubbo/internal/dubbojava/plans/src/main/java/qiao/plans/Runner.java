package qiao.plans;

/** Carries out plans. Go provides the same interface and method, as it would during a migration. */
public interface Runner {
    /** Takes the steps of a plan, which is a JSON array. Any other text names a node for {@link Puppet}. */
    String run(String plan);
}
