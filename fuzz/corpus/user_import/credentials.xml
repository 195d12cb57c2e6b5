<file-rbac>
<users><user><name>ann</name><password>pw</password><roles><id>r</id></roles></user></users>
<roles><role><id>r</id><permissions><permission><topic>a/#</topic></permission></permissions></role></roles>
</file-rbac>
