package qiao.shop;

import java.util.List;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;

/** Serves steps over Dubbo, and calls other shops that do so. */
@Component("dubbo")
public class DubboCaller implements Caller {
    public interface RemoteSteps {
        void run(List<Step> steps);
    }

    private static final int PATIENT_MILLIS = 60_000;

    DubboCaller(Steps runner, @Value("${shop.dubbo-port}") int port) {
        ApplicationConfig application = new ApplicationConfig("shop");
        application.setQosEnable(false);
        ServiceConfig<RemoteSteps> service = new ServiceConfig<>();
        service.setApplication(application);
        service.setRegistry(new RegistryConfig(RegistryConfig.NO_AVAILABLE));
        service.setProtocol(new ProtocolConfig("dubbo", port));
        service.setInterface(RemoteSteps.class);
        service.setRef(runner::run);
        service.export();
    }

    @Override
    public void call(String address, List<Step> steps) {
        ReferenceConfig<RemoteSteps> reference = new ReferenceConfig<>();
        reference.setInterface(RemoteSteps.class);
        reference.setUrl("dubbo://" + address);
        reference.setTimeout(PATIENT_MILLIS);
        reference.get().run(steps);
    }
}
