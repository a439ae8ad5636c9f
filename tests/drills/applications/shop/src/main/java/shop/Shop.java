package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Registers itself as the service "shop", and responds with a setting from the key config/shop/price. */
@SpringBootApplication
@RestController
public class Shop {
    private final Environment settings;

    Shop(Environment settings) {
        this.settings = settings;
    }

    @GetMapping("/price")
    String price() {
        return settings.getRequiredProperty("price");
    }

    static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
