package qiao.shop;

import org.apache.seata.common.loader.LoadLevel;
import org.apache.seata.config.Configuration;
import org.apache.seata.config.ConfigurationProvider;
import org.apache.seata.config.FileConfiguration;

/**
 * A stand-in for a configuration centre, for Seata's type "custom". As with Nacos, Seata then ignores the settings in
 * Spring's environment.
 */
@LoadLevel(name = "shop")
public class FileCentre implements ConfigurationProvider {
    @Override
    public Configuration provide() {
        return new FileConfiguration("file:" + System.getProperty("user.home") + "/centre.properties", false);
    }
}
